# Node Health Check Operator with Self Node Remediation, for nodes that have neither a storage fence nor a power fence.
# This file was checked against their source, and not run.
# First read the conditions in docs/setup/self-node-remediation.md.
apiVersion: self-node-remediation.medik8s.io/v1alpha1
kind: SelfNodeRemediationTemplate
metadata:
  name: out-of-service
  # This is the namespace of the Self Node Remediation operator.
  namespace: workload-availability
spec:
  template:
    spec:
      # ResourceDeletion would delete the pods without reporting that the machine has stopped.
      remediationStrategy: OutOfServiceTaint
---
apiVersion: remediation.medik8s.io/v1alpha1
kind: NodeHealthCheck
metadata:
  name: self-remediating-workers
spec:
  selector:
    matchExpressions:
      # The agents find each other by this label.
      - {key: node-role.kubernetes.io/worker, operator: Exists}
      - {key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}
  minHealthy: 51%
  # With a shorter duration, a pod without a VolumeAttachment can stay on the dead node. The manual says when 60s will do.
  unhealthyConditions:
    - {type: Ready, status: Unknown, duration: 200s}
  remediationTemplate:
    apiVersion: self-node-remediation.medik8s.io/v1alpha1
    kind: SelfNodeRemediationTemplate
    name: out-of-service
    namespace: workload-availability
