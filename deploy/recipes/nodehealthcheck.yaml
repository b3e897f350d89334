# Node Health Check Operator with Fence Agents Remediation, in place of ha-sidecar's power fence.
# Checked against their source (node-healthcheck-operator dd44432, fence-agents-remediation 51f603e), and not run.
# See docs/setup/power-fence.md#nodehealthcheck.
apiVersion: v1
kind: Secret
metadata:
  name: bmc
  # The namespace of the Fence Agents Remediation operator.
  namespace: workload-availability
stringData:
  --username: admin
  --password: secret
---
apiVersion: fence-agents-remediation.medik8s.io/v1alpha1
kind: FenceAgentsRemediationTemplate
metadata:
  name: power-off
  namespace: workload-availability
spec:
  template:
    spec:
      agent: fence_ipmilan
      # The default, ResourceDeletion, deletes the pods and does not report that the machine is off.
      remediationStrategy: OutOfServiceTaint
      sharedSecretName: bmc
      sharedparameters:
        # With the default, reboot, the node could start its pods again before it is tainted.
        --action: "off"
        --lanplus: ""
      nodeparameters:
        --ip:
          worker-1: 192.0.2.11
          worker-2: 192.0.2.12
          worker-3: 192.0.2.13
---
apiVersion: remediation.medik8s.io/v1alpha1
kind: NodeHealthCheck
metadata:
  name: workers
spec:
  selector:
    matchExpressions:
      - {key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}
  minHealthy: 51%
  # The default waits 300s, and also switches off a node whose kubelet reports Ready as False.
  unhealthyConditions:
    - {type: Ready, status: Unknown, duration: 60s}
  remediationTemplate:
    apiVersion: fence-agents-remediation.medik8s.io/v1alpha1
    kind: FenceAgentsRemediationTemplate
    name: power-off
    namespace: workload-availability
