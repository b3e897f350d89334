# Generated from the chart deploy/kubernetes/ha-sidecar and deploy/kubernetes/example-values.yaml by `make generate`. Do not edit.
---
# Source: ha-sidecar/templates/poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: csi-ha-sidecar
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ha-sidecar
      app.kubernetes.io/instance: csi
---
# Source: ha-sidecar/templates/nodemonitor.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: csi-ha-sidecar-node-monitor
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
---
# Source: ha-sidecar/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: csi-ha-sidecar
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
---
# Source: ha-sidecar/templates/rbac-attacher.yaml
# Attach and detach: finalizers and status, nothing created or deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-attacher
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [patch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [patch]
---
# Source: ha-sidecar/templates/rbac-core.yaml
# Every controller records events and reads volumes. Cluster-wide controllers also read nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-core
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [persistentvolumes, nodes]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments, csinodes]
    verbs: [get, list, watch]
---
# Source: ha-sidecar/templates/rbac-failover.yaml
# Failover decisions: read-only.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-failover
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers, storageclasses]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [statefulsets, replicasets]
    verbs: [list, watch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # For status: which webhooks a move needs, and where their pods run.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
    verbs: [list]
  - apiGroups: [""]
    resources: [services]
    verbs: [get]
---
# Source: ha-sidecar/templates/rbac-failover.yaml
# Holding nodes and moving pods: all dangerous verbs are in this role and in tolerations. Observe mode only releases holds,
# unless it has to finish a move that enforce has begun.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-hacontroller
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [nodes, nodes/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [patch, delete]
---
# Source: ha-sidecar/templates/rbac-health.yaml
# Health: reads which pods use which volumes, the kubelets' reports and their heartbeats. On claims it
# writes only status.healthStatus.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-health
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims, pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims/status]
    verbs: [patch]
  # Reads why a pod waits for its volume on a node where the volume failed before, and records those
  # nodes on the PersistentVolume.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [patch]
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
# The node monitor reads whether its node is held and still has a volume, and reports on its
# own CSINode.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments]
    verbs: [get]
  - apiGroups: [storage.k8s.io]
    resources: [csinodes]
    verbs: [get, patch]
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
# Provision and delete. Claims are patched to select a node, to reschedule, and to protect the source of
# a clone.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-provisioner
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [create, delete, patch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, update]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattributesclasses, csidrivers]
    verbs: [get]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshots]
    verbs: [get, list, update]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotcontents]
    verbs: [get]
---
# Source: ha-sidecar/templates/rbac-status.yaml
# For the users of "kubectl ha-sidecar status". The chart does not bind these two roles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-status
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
  # Which namespaces have an account with the rights of an ha-sidecar. The Leases of the others do not count.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    verbs: [list]
  # Whether the namespace exists, and which pods sts/, deploy/ and pvc/ stand for.
  - apiGroups: [""]
    resources: [namespaces, persistentvolumeclaims]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get]
  # Which pods are down while no leader answers.
  - apiGroups: [""]
    resources: [namespaces, nodes, persistentvolumeclaims, persistentvolumes]
    verbs: [list]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [list]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers, csinodes, volumeattachments]
    verbs: [list]
---
# Source: ha-sidecar/templates/rbac-tolerations.yaml
# Keeps Kubernetes from starting a second writer. Without its policy, this role could change the image of any pod.
# It stays in observe mode, which restores the tolerations.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: csi-example:csi-ha-sidecar-tolerations
  annotations:
    ha-sidecar.io/limited-by: csi-example-csi-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
# Source: ha-sidecar/templates/rbac-attacher.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-attacher
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-attacher
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-core.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-core
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-core
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-failover.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-failover
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-failover
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-failover.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-hacontroller
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-hacontroller
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-health.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-health
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-health
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-node-monitor
subjects:
  - {kind: ServiceAccount, name: csi-ha-sidecar-node-monitor, namespace: csi-example}
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-provisioner
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-provisioner
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-tolerations.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: csi-example:csi-ha-sidecar-tolerations
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-core.yaml
# The leases: ours, and those of the sidecars that are replaced.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-leases
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames:
      - ha-sidecar-csi-example-com
      - csi-example-com
      - external-attacher-leader-csi-example-com
      - external-health-monitor-leader-csi-example-com
    verbs: [get, update]
---
# Source: ha-sidecar/templates/rbac-health.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-example:csi-ha-sidecar-heartbeats
  namespace: kube-node-lease
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch]
---
# Source: ha-sidecar/templates/rbac-holds.yaml
# The ConfigMaps with the last outages, and in which holds outlive their Nodes. Observe mode only removes holds that have ended.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-holds
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-csi-example-com-history]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-holds-csi.example.com]
    verbs: [get, update]
---
# Source: ha-sidecar/templates/rbac-proofs.yaml
# The results of fence test, which only its user writes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-proofs
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fence-proofs]
    verbs: [get]
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
# The journal of volumes that are being created.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-journal
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [get, list, create, update]
---
# Source: ha-sidecar/templates/rbac-status.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: csi-ha-sidecar-status
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [create, get]
  # What a fence test has left behind, and the last outages.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fence-test, ha-sidecar-csi-example-com-history]
    verbs: [get]
  # Why the node monitor does not run.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
---
# Source: ha-sidecar/templates/rbac-core.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-ha-sidecar-leases
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-ha-sidecar-leases
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-health.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-example:csi-ha-sidecar-heartbeats
  namespace: kube-node-lease
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-example:csi-ha-sidecar-heartbeats
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-holds.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-ha-sidecar-holds
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-ha-sidecar-holds
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-proofs.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-ha-sidecar-proofs
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-ha-sidecar-proofs
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/rbac-provisioner.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: csi-ha-sidecar-journal
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: csi-ha-sidecar-journal
subjects:
  - kind: ServiceAccount
    name: csi-ha-sidecar
    namespace: csi-example
---
# Source: ha-sidecar/templates/nodemonitor.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: csi-ha-sidecar-node-monitor
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  selector:
    matchLabels: {app.kubernetes.io/name: ha-sidecar-node-monitor, app.kubernetes.io/instance: csi}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ha-sidecar-node-monitor, app.kubernetes.io/instance: csi}
    spec:
      # Lets the monitor check whether any process still uses a fenced volume or a dead mount.
      hostPID: true
      serviceAccountName: csi-ha-sidecar-node-monitor
      nodeSelector:
        kubernetes.io/os: linux
      # These nodes run no DaemonSet, so its rollout would never end.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
                  - {key: type, operator: NotIn, values: [virtual-kubelet]}
      # The monitor must run wherever the driver may, regardless of taints.
      tolerations:
        - operator: Exists
      containers:
        -
          name: ha-sidecar-node-monitor
          image: registry.example.com/ha-sidecar:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - node-monitor
            - --driver-name=csi.example.com
            - --kubelet-dir=/var/lib/kubelet
            - --interval=10s
            - --timeout=15s
            - --write-probe=false
            - --http-endpoint=:8081
            - --v=2
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            # The report names the pod, so that ha-sidecar notices when this container is not ready.
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The pod's own directory proves that --kubelet-dir is the kubelet's.
            - name: POD_UID
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
          ports:
            - {name: node-monitor, containerPort: 8081}
          readinessProbe:
            httpGet: {path: /readyz, port: node-monitor}
          livenessProbe:
            httpGet: {path: /healthz, port: node-monitor}
            periodSeconds: 20
            failureThreshold: 3
          resources:
            requests:
              cpu: 5m
              memory: 64Mi
          securityContext:
            # The kubelet's directory belongs to root.
            runAsUser: 0
            runAsNonRoot: false
            readOnlyRootFilesystem: true
            # Only a privileged container can open block devices.
            privileged: true
          # The default is below /dev, where no file can be created.
          terminationMessagePath: /termination-log
          volumeMounts:
            # Same path as on the host. The propagation makes later mounts visible.
            - {name: ha-sidecar-kubelet, mountPath: /var/lib/kubelet, mountPropagation: HostToContainer}
            - {name: ha-sidecar-dev, mountPath: /dev, readOnly: true}
            # A privileged container would get a writable one.
            - {name: ha-sidecar-sys, mountPath: /sys, readOnly: true}
      volumes:
        - name: ha-sidecar-kubelet
          hostPath: {path: /var/lib/kubelet, type: Directory}
        - name: ha-sidecar-dev
          hostPath: {path: /dev, type: Directory}
        - name: ha-sidecar-sys
          hostPath: {path: /sys, type: Directory}
---
# Source: ha-sidecar/templates/deployment.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: csi-ha-sidecar
  namespace: csi-example
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: ha-sidecar
      app.kubernetes.io/instance: csi
  template:
    metadata:
      labels:
        helm.sh/chart: ha-sidecar-0.2.0
        app.kubernetes.io/name: ha-sidecar
        app.kubernetes.io/instance: csi
        app.kubernetes.io/version: "0.2.0"
        app.kubernetes.io/component: csi-controller
        app.kubernetes.io/managed-by: Helm
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
      annotations:
        kubectl.kubernetes.io/default-container: ha-sidecar
        linkerd.io/inject: disabled
    spec:
      serviceAccountName: csi-ha-sidecar
      # At least --drain-timeout, plus 10s to shut down.
      terminationGracePeriodSeconds: 40
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ha-sidecar
              app.kubernetes.io/instance: csi
      initContainers:
        # The kubelet stops the driver only after ha-sidecar has finished its calls and exited.
        - restartPolicy: Always
          name: driver
          image: csi-example-driver:v1.0.0
          imagePullPolicy: IfNotPresent
          args:
            - --endpoint=$(CSI_ENDPOINT)
          env:
            - {name: CSI_ENDPOINT, value: "unix:///run/csi/socket"}
          resources:
            {}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
      containers:
        -
          name: ha-sidecar
          image: registry.example.com/ha-sidecar:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - --csi-address=/run/csi/socket
            - --controllers=*
            - --timeout=15s
            - --worker-threads=10
            - --provisioner-worker-threads=100
            - --extra-create-metadata=false
            - --http-endpoint=:8080
            - --strict-topology=false
            - --failover-mode=observe
            - --failover-scope=all
            - --fence=none
            - --node-failure=notready
            - --trust-shutdown-taint=auto
            - --override-eviction-webhooks=false
            - --override-pdb=false
            - --trust-node-deletion=false
            - --require-proof=true
            - --max-failing-nodes=20%
            - --reconnect-timeout=60s
            - --moves-per-minute=120
            - --evict-deadline=60s
            - --evict-grace-max=30s
            - --health-interval=30s
            - --health-confirmations=3
            - --legacy-abnormal=report
            - --health-confirm-after=10s
            - --leader-election-lease-duration=15s
            - --leader-election-renew-deadline=12s
            - --leader-election-retry-period=2s
            - --v=2
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: http, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /livez, port: http}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
          resources:
            requests:
              cpu: 10m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
      volumes:
        - name: socket
          emptyDir: {}
---
# Source: ha-sidecar/templates/policy-attachments.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-attachments
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: attachments
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: ["storage.k8s.io"]
        apiVersions: ["*"]
        operations: ["UPDATE","DELETE"]
        resources: ["volumeattachments","volumeattachments/status"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('storage.k8s.io').resource('volumeattachments').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? ["*"] : []
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.spec.attacher.lowerAscii() == 'csi.example.com' ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not write a VolumeAttachment of another driver. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(ha-sidecar\.io/fenced|csi\.alpha\.kubernetes\.io/node-id|ha-sidecar\.io/(volume-handle|in-doubt)|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(external-attacher/(?i:csi-example-com)|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-claims.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-claims
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: claims
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: ["UPDATE"]
        resources: ["persistentvolumeclaims","persistentvolumeclaims/status"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('').resource('persistentvolumes').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? ["healthStatus","conditions","capacity","allocatedResources","allocatedResourceStatuses","currentVolumeAttributesClassName","modifyVolumeStatus"] : []
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(volume\.(alpha\.)?kubernetes\.io/selected-node|volume\.kubernetes\.io/node-expansion-not-required|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(provisioner\.storage\.kubernetes\.io/cloning-protection|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a PersistentVolumeClaim. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-configmaps.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-configmaps
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: configmaps
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "csi-example"}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [configmaps]
        scope: "*"
  validations:
    - expression: object.metadata.name.matches(r'^(ha-sidecar-journal-csi-example-com[-.].+|ha-sidecar-(fences|holds)-csi\.example\.com|ha-sidecar-csi-example-com-history)$')
      reason: Forbidden
      message: ha-sidecar may write only its own ConfigMaps. If the driver needs this one, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-leases.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-leases
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: leases
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "csi-example"}
    resourceRules:
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [leases]
        scope: "*"
  validations:
    - expression: >-
        ['update', 'patch'].exists(verb, authorizer.group('coordination.k8s.io').resource('leases')
          .namespace(request.namespace).name(object.metadata.name).check(verb).allowed())
      reason: Forbidden
      message: ha-sidecar may create only the Leases that its roles let it renew. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-nodes.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-nodes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: nodes
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [nodes, nodes/status]
        scope: "*"
  variables:
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    # The API server ignores the other half, and may drop fields from it.
    - name: before
      expression: "variables.isStatus ? dyn(oldObject.status) : dyn(oldObject.spec)"
    - name: after
      expression: "variables.isStatus ? dyn(object.status) : dyn(object.spec)"
    - name: annotationsBefore
      expression: oldObject.metadata.?annotations.orValue({})
    - name: annotationsAfter
      expression: object.metadata.?annotations.orValue({})
    - name: ownAnnotations
      expression: >-
        ["fenced.ha-sidecar.io/csi.example.com","networkfence.ha-sidecar.io/csi.example.com"]
    - name: taintsBefore
      expression: oldObject.spec.?taints.orValue([]).map(t, t.key + '=' + t.?value.orValue('') + ':' + t.effect)
    - name: taintsAfter
      expression: object.spec.?taints.orValue([]).map(t, t.key + '=' + t.?value.orValue('') + ':' + t.effect)
    - name: inUseBefore
      expression: oldObject.status.?volumesInUse.orValue([])
    - name: inUseAfter
      expression: object.status.?volumesInUse.orValue([])
  # The reason is Forbidden, because the default, Invalid, is also the answer to a patch that has lost a race.
  validations:
    - expression: >-
        object.metadata.?labels.orValue({}) == oldObject.metadata.?labels.orValue({}) &&
        object.metadata.?finalizers.orValue([]) == oldObject.metadata.?finalizers.orValue([]) &&
        object.metadata.?ownerReferences.orValue([]) == oldObject.metadata.?ownerReferences.orValue([]) &&
        variables.after.all(k, k in ['taints', 'volumesInUse'] || k in variables.before && variables.before[k] == variables.after[k]) &&
        variables.before.all(k, k in ['taints', 'volumesInUse'] || k in variables.after)
      reason: Forbidden
      message: ha-sidecar may change only the annotations, taints and volumesInUse of a Node. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsAfter.all(k, k.lowerAscii() in variables.ownAnnotations ||
          k in variables.annotationsBefore && variables.annotationsBefore[k] == variables.annotationsAfter[k]) &&
        variables.annotationsBefore.all(k, k in variables.annotationsAfter ||
          k.lowerAscii() in variables.ownAnnotations || k == 'ha-sidecar.io/unfence')
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a Node. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.taintsAfter.all(t, t in variables.taintsBefore || t.matches(r'^((?i:fenced\.ha-sidecar\.io/csi\.example\.com)=.*:NoSchedule)$')) &&
        variables.taintsBefore.all(t, t in variables.taintsAfter || t.matches(r'^((?i:fenced\.ha-sidecar\.io/csi\.example\.com)=.*:NoSchedule|node\.kubernetes\.io/out-of-service=ha-sidecar:.*|node\.kubernetes\.io/out-of-service=confirmed-off\..+:NoExecute)$'))
      reason: Forbidden
      message: ha-sidecar may change only its own taints of a Node. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    # A comparison of longer lists could exceed the cost limit of an expression.
    - expression: >-
        !variables.isStatus || size(variables.inUseAfter) <= size(variables.inUseBefore) &&
        (size(variables.inUseBefore) > 500 || variables.inUseAfter.all(v, v in variables.inUseBefore))
      reason: Forbidden
      message: ha-sidecar may only remove entries from the volumesInUse of a Node. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-pods.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-pods
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: pods
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: ["UPDATE"]
        resources: ["pods/status"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('').resource('pods').subresource('status').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? ["phase","conditions"] : []
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        (object.status.phase in [string(oldObject.status.phase), 'Failed'] &&
          object.status.?conditions.orValue([]).filter(c, !(c.type in ['DisruptionTarget', 'Ready'])) ==
          oldObject.status.?conditions.orValue([]).filter(c, !(c.type in ['DisruptionTarget', 'Ready'])) &&
          (object.status.?conditions.orValue([]).filter(c, c.type == 'Ready') ==
            oldObject.status.?conditions.orValue([]).filter(c, c.type == 'Ready') ||
          (object.status.?conditions.orValue([]).filter(c, c.type == 'Ready').size() == 1 &&
            object.status.?conditions.orValue([]).filter(c, c.type == 'Ready').all(c, c.status == 'True' && c.?reason.orValue('') == 'MarkedByHASidecar') &&
            oldObject.status.?conditions.orValue([]).filter(c, c.type == 'Ready').all(c, c.status != 'True') &&
            object.status.phase == 'Running' &&
            oldObject.metadata.?ownerReferences.orValue([]).exists(o,
              o.?controller.orValue(false) && o.apiVersion == 'apps/v1' && o.kind == 'StatefulSet')) ||
          (object.status.?conditions.orValue([]).filter(c, c.type == 'Ready').size() == 1 &&
            object.status.?conditions.orValue([]).filter(c, c.type == 'Ready').all(c, c.status == 'False') &&
            oldObject.status.?conditions.orValue([]).filter(c, c.type == 'Ready').exists(c, c.?reason.orValue('') == 'MarkedByHASidecar')))) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may only mark a Pod as Failed and disrupted, mark a running Pod of a StatefulSet as Ready, or take that mark back. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-snapshots.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-snapshots
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: snapshots
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: ["snapshot.storage.k8s.io"]
        apiVersions: ["*"]
        operations: ["UPDATE"]
        resources: ["volumesnapshots"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('snapshot.storage.k8s.io').resource('volumesnapshotcontents').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? [] : []
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(provisioner\.storage\.kubernetes\.io/volumesnapshot-as-source-protection|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a VolumeSnapshot. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-tolerations.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: tolerations
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [pods]
        scope: "*"
  variables:
    - name: metadataAfter
      expression: dyn(object.metadata)
    - name: specAfter
      expression: dyn(object.spec)
    - name: annotationsAfter
      expression: object.metadata.?annotations.orValue({})
    - name: tolerationsAfter
      expression: >-
        object.spec.?tolerations.orValue([]).map(t,
          [t.?key.orValue(''), t.?operator.orValue(''), t.?value.orValue(''), t.?effect.orValue('')])
    - name: secondsAfter
      expression: >-
        object.spec.?tolerations.orValue([]).map(t, has(t.tolerationSeconds) ? string(t.tolerationSeconds) : '')
    - name: metadataBefore
      expression: dyn(oldObject.metadata)
    - name: specBefore
      expression: dyn(oldObject.spec)
    - name: annotationsBefore
      expression: oldObject.metadata.?annotations.orValue({})
    - name: tolerationsBefore
      expression: >-
        oldObject.spec.?tolerations.orValue([]).map(t,
          [t.?key.orValue(''), t.?operator.orValue(''), t.?value.orValue(''), t.?effect.orValue('')])
    - name: secondsBefore
      expression: >-
        oldObject.spec.?tolerations.orValue([]).map(t, has(t.tolerationSeconds) ? string(t.tolerationSeconds) : '')
    # Kubernetes 1.31 cannot compare two lists by index. So one list becomes a pattern in which each number is optional.
    - name: onlyRemoves
      expression: variables.secondsAfter.join(',').matches('^(' + variables.secondsBefore.join(')?,(') + ')?$')
    - name: onlyRestores
      expression: variables.secondsBefore.join(',').matches('^(' + variables.secondsAfter.join(')?,(') + ')?$')
    - name: changed
      expression: >-
        variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
        variables.annotationsAfter.filter(k, variables.annotationsBefore[?k] != variables.annotationsAfter[?k])
    - name: own
      expression: "'tolerations.ha-sidecar.io/csi.example.com'"
    # The annotation that the request is about: the one that it changes, or else one that the pod has.
    - name: key
      expression: >-
        string((variables.changed + variables.annotationsBefore.filter(k, k == variables.own) +
          variables.annotationsBefore.filter(k, k.startsWith('tolerations.ha-sidecar.io/')) + [variables.own])[0])
    # The chart never grants update. A driver that has it can change this pod anyway.
    - name: lifted
      expression: authorizer.requestResource.check('update').allowed()
    # The sidecar of another driver may share the account. Its own role says what it may do with its annotation.
    - name: other
      expression: authorizer.group('ha-sidecar.io').resource('tolerations').name(variables.key)
    - name: mayRestore
      expression: variables.key == variables.own || variables.other.check('restore').allowed()
    - name: mayRemove
      expression: "variables.key == variables.own ? true : variables.other.check('remove').allowed()"
  validations:
    - expression: >-
        variables.metadataBefore == variables.metadataAfter ||
        (variables.metadataBefore.filter(k, !(k in variables.metadataAfter)) +
          variables.metadataAfter.filter(k, !(k in variables.metadataBefore) || variables.metadataBefore[k] != variables.metadataAfter[k])
        ).all(k, k in ['annotations', 'generation', 'managedFields', 'resourceVersion']) || variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change this part of a Pod's metadata. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.specBefore == variables.specAfter ||
        (variables.specBefore.filter(k, !(k in variables.specAfter)) +
          variables.specAfter.filter(k, !(k in variables.specBefore) || variables.specBefore[k] != variables.specAfter[k])
        ).all(k, k in ['tolerations', 'activeDeadlineSeconds']) || variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change this part of a Pod's spec. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        object.spec.?activeDeadlineSeconds == oldObject.spec.?activeDeadlineSeconds ||
        variables.mayRemove && object.spec.?activeDeadlineSeconds.orValue(0) == 1 &&
        object.metadata.?ownerReferences.orValue([]).exists(o, o.kind in ['ReplicaSet', 'ReplicationController']) || variables.lifted
      reason: Forbidden
      message: ha-sidecar may only set activeDeadlineSeconds to 1, on a ReplicaSet's Pod, and if failover.mode is enforce. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: size(variables.changed) <= 1 && variables.mayRestore || variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotation of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.tolerationsBefore == variables.tolerationsAfter && (variables.secondsBefore == variables.secondsAfter ||
          variables.onlyRemoves && variables.key in variables.annotationsAfter ||
          variables.onlyRestores && variables.key in variables.annotationsBefore) || variables.lifted
      reason: Forbidden
      message: ha-sidecar may only remove the tolerationSeconds of a Pod with its annotation, and restore them. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.mayRemove ||
        variables.onlyRestores && variables.changed.all(k, !(k in variables.annotationsAfter)) || variables.lifted
      reason: Forbidden
      message: unless failover.mode is enforce, ha-sidecar may only restore the tolerationSeconds of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-volumes.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-volumes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: volumes
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: ["CREATE","UPDATE","DELETE"]
        resources: ["persistentvolumes"]
        scope: "*"
  variables:
    - name: lifted
      expression: "authorizer.group('').resource('persistentvolumes').subresource('').check('update').allowed()"
    # A creation or deletion changes no field.
    - name: target
      expression: "dyn(request.operation == 'CREATE' ? object : oldObject)"
    - name: result
      expression: "dyn(request.operation == 'DELETE' ? oldObject : object)"
    - name: isStatus
      expression: request.?subResource.orValue('') == 'status'
    - name: ownFields
      expression: >-
        variables.isStatus ? [] : ["capacity","volumeAttributesClassName"]
    - name: fieldsAfter
      expression: "dyn(variables.isStatus ? variables.result.?status.orValue({}) : variables.result.spec)"
    - name: annotationsAfter
      expression: variables.result.metadata.?annotations.orValue({})
    - name: finalizersAfter
      expression: variables.result.metadata.?finalizers.orValue([])
    - name: labelsAfter
      expression: variables.result.metadata.?labels.orValue({})
    - name: fieldsBefore
      expression: "dyn(variables.isStatus ? variables.target.?status.orValue({}) : variables.target.spec)"
    - name: annotationsBefore
      expression: variables.target.metadata.?annotations.orValue({})
    - name: finalizersBefore
      expression: variables.target.metadata.?finalizers.orValue([])
    - name: labelsBefore
      expression: variables.target.metadata.?labels.orValue({})
  validations:
    - expression: >-
        variables.target.spec.?csi.?driver.orValue('').lowerAscii() == 'csi.example.com' ||
        (request.operation != 'CREATE' && variables.annotationsBefore[?'pv.kubernetes.io/provisioned-by'].orValue('').lowerAscii() == 'csi.example.com') ||
        (request.operation != 'CREATE' && variables.annotationsBefore[?'pv.kubernetes.io/migrated-to'].orValue('').lowerAscii() == 'csi.example.com') ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not write a PersistentVolume of another driver. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.target.metadata.?ownerReferences.orValue([]) == variables.result.metadata.?ownerReferences.orValue([]) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may not change the owners of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.fieldsBefore == variables.fieldsAfter ||
        (variables.fieldsBefore.filter(k, !(k in variables.fieldsAfter)) +
          variables.fieldsAfter.filter(k, !(k in variables.fieldsBefore) || variables.fieldsBefore[k] != variables.fieldsAfter[k])
        ).all(k, k in variables.ownFields || '*' in variables.ownFields) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own fields of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.labelsBefore == variables.labelsAfter ||
        (variables.labelsBefore.filter(k, !(k in variables.labelsAfter)) +
          variables.labelsAfter.filter(k, !(k in variables.labelsBefore) || variables.labelsBefore[k] != variables.labelsAfter[k])
        ).all(k, k.matches(r'^((.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(ha-sidecar\.io/(failed-nodes|unmountable-on|mount-failed-on)|ha-sidecar\.io/last-move|ha-sidecar\.io/claimed|volume\.alpha\.kubernetes\.io/pre-resize-capacity|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(external-attacher/(?i:csi-example-com)|external-provisioner\.volume\.kubernetes\.io/finalizer|(.+\.)?csi\.example\.com/.+)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: csi-example-csi-ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: node-monitor
      expression: request.userInfo.username == 'system:serviceaccount:csi-example:csi-ha-sidecar-node-monitor'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [storage.k8s.io]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [csinodes]
        scope: "*"
  variables:
    - name: node
      expression: request.userInfo.extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - name: before
      expression: oldObject.metadata.?annotations.orValue({})
    - name: after
      expression: object.metadata.?annotations.orValue({})
  validations:
    - expression: variables.node == object.metadata.name
      messageExpression: "'a node monitor may only report about its own node, which is ' + (variables.node == '' ? 'not named by its token' : variables.node)"
    - expression: >-
        object.spec == oldObject.spec &&
        object.metadata.?labels.orValue({}) == oldObject.metadata.?labels.orValue({}) &&
        object.metadata.?finalizers.orValue([]) == oldObject.metadata.?finalizers.orValue([]) &&
        object.metadata.?ownerReferences.orValue([]) == oldObject.metadata.?ownerReferences.orValue([]) &&
        variables.after.all(k, k == 'nodereport.ha-sidecar.io/csi.example.com' || k in variables.before && variables.before[k] == variables.after[k]) &&
        variables.before.all(k, k == 'nodereport.ha-sidecar.io/csi.example.com' || k in variables.after)
      message: a node monitor may only change the annotation nodereport.ha-sidecar.io/csi.example.com
---
# Source: ha-sidecar/templates/policy-attachments.yaml
# Without its attacher's finalizer, a VolumeAttachment would vanish while its node can still write.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-attachments
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-attachments
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-claims.yaml
# An owner that does not exist would get a claim deleted. A claim need not name its driver, so this is for all claims.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-claims
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-claims
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-configmaps.yaml
# RBAC can limit neither create to a name nor update to a prefix. This policy does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-configmaps
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-configmaps
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-leases.yaml
# RBAC can limit update to a name, but not create. A Lease of another name could keep its real owner from leading.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-leases
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-leases
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-nodes.yaml
# RBAC cannot limit a patch to some fields of a Node. This policy does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-nodes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-nodes
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-pods.yaml
# A patch of a pod's status can change its labels and addresses, and so redirect a Service.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-pods
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-pods
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-snapshots.yaml
# The provisioner only protects a snapshot while a volume is created from it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-snapshots
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-snapshots
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-tolerations.yaml
# RBAC cannot limit a patch to the tolerations and the deadline of a pod. This policy does. Never delete it before the role tolerations.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-tolerations
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-volumes.yaml
# A change of a PersistentVolume's claim and reclaim policy would delete its data.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-volumes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-volumes
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
# RBAC cannot limit a monitor to its own node. This policy does, and allows no other change to a
# CSINode.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: csi-example-csi-ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: csi
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: csi-controller
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: csi-example-csi-ha-sidecar-node-monitor
  validationActions: [Deny]
