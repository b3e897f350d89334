# Generated from the chart deploy/kubernetes/ha-sidecar and deploy/kubernetes/example-cluster-values.yaml by `make generate`. Do not edit.
---
# Source: ha-sidecar/templates/resourcequota.yaml
# GKE admits a system priority class only in a namespace that has a quota for it. This one is not meant as a limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: ha-sidecar-priority
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-cluster-critical]}
---
# Source: ha-sidecar/templates/poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ha-sidecar
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ha-sidecar
      app.kubernetes.io/instance: ha-sidecar
---
# Source: ha-sidecar/templates/nodemonitor.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ha-sidecar-node-monitor
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
---
# Source: ha-sidecar/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ha-sidecar
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
---
# Source: ha-sidecar/templates/rbac-cluster.yaml
# Which drivers exist, and which have an ha-sidecar beside them. The name is the same in every release,
# so that Helm refuses a second one: two leaders would switch a machine off and on against each other.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar-cluster
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers]
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch]
  # Which namespaces have an account with the rights of an ha-sidecar. The Leases of the others do not count.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterroles, clusterrolebindings]
    verbs: [list]
---
# Source: ha-sidecar/templates/rbac-core.yaml
# Every controller records events and reads volumes. Cluster-wide controllers also read nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar:ha-sidecar-core
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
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
  name: ha-sidecar:ha-sidecar-failover
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers, storageclasses]
    verbs: [list, watch]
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
  name: ha-sidecar:ha-sidecar-hacontroller
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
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
# Health: reads which pods use which volumes, the kubelets' reports and their heartbeats.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar:ha-sidecar-health
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch]
  # Reads why a pod waits for its volume on a node where the volume failed before, and records those
  # nodes on the PersistentVolume.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [patch]
---
# Source: ha-sidecar/templates/rbac-networkfence.yaml
# The addresses at which the storage sees the nodes, as kubernetes-csi-addons publishes them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar:ha-sidecar-addresses
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [csiaddons.openshift.io]
    resources: [csiaddonsnodes, networkfenceclasses]
    verbs: [list]
  # A StorageClass can declare the fence at any time, and observe mode still lifts it.
  - apiGroups: [csiaddons.openshift.io]
    resources: [networkfences]
    verbs: [list, create, patch, delete]
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
# The node monitor reads whether its node is held and still has a volume, and reports on its
# own CSINode.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar:ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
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
# Source: ha-sidecar/templates/rbac-status.yaml
# For the users of "kubectl ha-sidecar status". The chart does not bind these two roles.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: ha-sidecar:ha-sidecar-status
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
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
  name: ha-sidecar:ha-sidecar-tolerations
  annotations:
    ha-sidecar.io/limited-by: ha-sidecar-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
---
# Source: ha-sidecar/templates/rbac-cluster.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar-cluster
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar-cluster
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-core.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-core
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-core
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-failover.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-failover
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-failover
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-failover.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-hacontroller
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-hacontroller
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-health.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-health
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-health
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-networkfence.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-addresses
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-addresses
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-node-monitor
subjects:
  - {kind: ServiceAccount, name: ha-sidecar-node-monitor, namespace: ha-sidecar}
---
# Source: ha-sidecar/templates/rbac-tolerations.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: ha-sidecar:ha-sidecar-tolerations
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-core.yaml
# The leases: ours, and those of the sidecars that are replaced.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ha-sidecar-leases
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames:
      - ha-sidecar-cluster
    verbs: [get, update]
---
# Source: ha-sidecar/templates/rbac-health.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ha-sidecar:ha-sidecar-heartbeats
  namespace: kube-node-lease
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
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
  name: ha-sidecar-holds
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-cluster-history]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-holds-cluster]
    verbs: [get, update]
---
# Source: ha-sidecar/templates/rbac-keepoff.yaml
# The names that the policy keep-off denies. Observe mode only removes those whose hold has ended.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ha-sidecar-keep-off
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-keep-off]
    verbs: [get, update]
---
# Source: ha-sidecar/templates/rbac-networkfence.yaml
# The ConfigMap in which network fences outlive their Nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ha-sidecar-fences
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  # resourceNames cannot restrict create.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fences-cluster]
    verbs: [get, update]
---
# Source: ha-sidecar/templates/rbac-proofs.yaml
# The results of fence test, which only its user writes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ha-sidecar-proofs
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-fence-proofs]
    verbs: [get]
---
# Source: ha-sidecar/templates/rbac-status.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ha-sidecar-status
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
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
    resourceNames: [ha-sidecar-fence-test, ha-sidecar-cluster-history]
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
  name: ha-sidecar-leases
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ha-sidecar-leases
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-health.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ha-sidecar:ha-sidecar-heartbeats
  namespace: kube-node-lease
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ha-sidecar:ha-sidecar-heartbeats
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-holds.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ha-sidecar-holds
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ha-sidecar-holds
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-keepoff.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ha-sidecar-keep-off
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ha-sidecar-keep-off
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-networkfence.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ha-sidecar-fences
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ha-sidecar-fences
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/rbac-proofs.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ha-sidecar-proofs
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: ha-sidecar-proofs
subjects:
  - kind: ServiceAccount
    name: ha-sidecar
    namespace: ha-sidecar
---
# Source: ha-sidecar/templates/nodemonitor.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: ha-sidecar-node-monitor
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  selector:
    matchLabels: {app.kubernetes.io/name: ha-sidecar-node-monitor, app.kubernetes.io/instance: ha-sidecar}
  template:
    metadata:
      labels: {app.kubernetes.io/name: ha-sidecar-node-monitor, app.kubernetes.io/instance: ha-sidecar}
    spec:
      # Lets the monitor check whether any process still uses a fenced volume or a dead mount.
      hostPID: true
      serviceAccountName: ha-sidecar-node-monitor
      priorityClassName: system-cluster-critical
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
            - --all-drivers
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
  name: ha-sidecar
  namespace: ha-sidecar
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: ha-sidecar
      app.kubernetes.io/instance: ha-sidecar
  template:
    metadata:
      labels:
        helm.sh/chart: ha-sidecar-0.2.0
        app.kubernetes.io/name: ha-sidecar
        app.kubernetes.io/instance: ha-sidecar
        app.kubernetes.io/version: "0.2.0"
        app.kubernetes.io/component: cluster
        app.kubernetes.io/managed-by: Helm
        istio.io/dataplane-mode: none
        sidecar.istio.io/inject: "false"
      annotations:
        kubectl.kubernetes.io/default-container: ha-sidecar
        linkerd.io/inject: disabled
    spec:
      serviceAccountName: ha-sidecar
      terminationGracePeriodSeconds: 40
      priorityClassName: system-cluster-critical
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
          # The standby must survive the leader's node. Replicas share a node only if no other is eligible.
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ha-sidecar
              app.kubernetes.io/instance: ha-sidecar
      tolerations:
        - effect: NoSchedule
          key: fenced.ha-sidecar.io/cluster
          operator: Exists
      containers:
        -
          name: ha-sidecar
          image: registry.example.com/ha-sidecar:0.2.0
          imagePullPolicy: IfNotPresent
          args:
            - cluster
            - --http-endpoint=:8080
            - --failover-mode=observe
            - --failover-scope=all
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
            - --health-confirm-after=10s
            - --leader-election-lease-duration=15s
            - --leader-election-renew-deadline=12s
            - --leader-election-retry-period=2s
            - --v=2
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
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
---
# Source: ha-sidecar/templates/policy-attachments.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-attachments
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: attachments
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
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
      expression: "false"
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
        ).all(k, k.matches(r'^()$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(ha-sidecar\.io/fenced|ha-sidecar\.io/(detach-retry|keep-off-probe))$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^(ha-sidecar\.io/detach-fence)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a VolumeAttachment. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-configmaps.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-configmaps
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: configmaps
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "ha-sidecar"}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [configmaps]
        scope: "*"
  validations:
    - expression: object.metadata.name.matches(r'^(ha-sidecar-(fences|holds)-cluster|ha-sidecar-keep-off|ha-sidecar-power-(stopped|proofs|offs)|ha-sidecar-cluster-history)$')
      reason: Forbidden
      message: ha-sidecar may write only its own ConfigMaps. If the driver needs this one, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-events.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-events
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: events
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [events]
        scope: "*"
  validations:
    - expression: >-
        [object, oldObject].all(o, o == null || o.?source.?component.orValue('').startsWith('ha-sidecar')) &&
        !(object.?reason.orValue('') in ['FailedMount', 'FailedMapVolume'])
      reason: Forbidden
      message: ha-sidecar may write only its own events. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-keepoff.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-keep-off
  annotations:
    helm.sh/resource-policy: keep
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [storage.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [volumeattachments]
        scope: "*"
  matchConditions:
    # By a dry run of an update, ha-sidecar asks whether a name is denied.
    - name: creation-or-probe
      expression: request.operation == 'CREATE' || request.?dryRun.orValue(false)
  variables:
    - name: attachment
      expression: >-
        request.operation == 'CREATE' ? object.metadata.name :
        object.metadata.?annotations[?'ha-sidecar.io/keep-off-probe'].orValue('')
    - name: entry
      expression: >-
        '"node":"' + object.spec.nodeName + '","driver":"' + object.spec.attacher + '"'
  validations:
    - expression: >-
        !has(params.data) || !(variables.attachment in params.data ||
        request.operation == 'CREATE' && params.data.exists(name, params.data[name].contains(variables.entry)))
      message: >-
        this node may still have a fenced volume of this driver mounted, and could write through that mount. Reboot the
        node, or see kubectl ha-sidecar status [ha-sidecar-keep-off] [all volumes]
---
# Source: ha-sidecar/templates/policy-leases.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-leases
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: leases
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "ha-sidecar"}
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
# Source: ha-sidecar/templates/policy-networkfences.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-networkfences
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: networkfences
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [csiaddons.openshift.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [networkfences]
        scope: "*"
  validations:
    - expression: >-
        (request.operation == 'CREATE' ? object : oldObject).metadata.?labels[?'ha-sidecar.io/fenced-by'].orValue('') == 'cluster'
      reason: Forbidden
      message: ha-sidecar may write only its own NetworkFences
    - expression: >-
        request.operation != 'UPDATE' || object.spec.fenceState == 'Unfenced' && object.spec.cidrs == oldObject.spec.cidrs
      reason: Forbidden
      message: ha-sidecar may change a NetworkFence only to lift it
    - expression: >-
        request.operation != 'CREATE' || object.spec.fenceState == 'Unfenced' ||
        object.spec.cidrs.all(c, c.endsWith(c.contains(':') ? '/128' : '/32'))
      reason: Forbidden
      message: ha-sidecar may fence only single addresses, unless failover.fenceAddresses has a range
---
# Source: ha-sidecar/templates/policy-nodes.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-nodes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: nodes
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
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
        ["fenced.ha-sidecar.io/cluster","networkfence.ha-sidecar.io/cluster","ha-sidecar.io/power-fence","ha-sidecar.io/power-device-reads-off","ha-sidecar.io/power-read-on"]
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
        variables.taintsAfter.all(t, t in variables.taintsBefore || t.matches(r'^((?i:fenced\.ha-sidecar\.io/cluster)=.*:NoSchedule)$')) &&
        variables.taintsBefore.all(t, t in variables.taintsAfter || t.matches(r'^((?i:fenced\.ha-sidecar\.io/cluster)=.*:NoSchedule|node\.kubernetes\.io/out-of-service=ha-sidecar[.:].*|node\.kubernetes\.io/out-of-service=confirmed-off\..+:NoExecute)$'))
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
  name: ha-sidecar-ha-sidecar-pods
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: pods
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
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
      expression: "false"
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
        ).all(k, k.matches(r'^()$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^()$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^()$')) ||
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
# Source: ha-sidecar/templates/policy-tolerations.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: tolerations
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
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
      expression: "'tolerations.ha-sidecar.io/cluster'"
    # The annotation that the request is about: the one that it changes, or else one that the pod has.
    - name: key
      expression: >-
        string((variables.changed + variables.annotationsBefore.filter(k, k == variables.own) +
          variables.annotationsBefore.filter(k, k.startsWith('tolerations.ha-sidecar.io/')) + [variables.own])[0])
    - name: mayRestore
      expression: variables.key == variables.own
    - name: mayRemove
      expression: "variables.key == variables.own ? true : false"
  validations:
    - expression: >-
        variables.metadataBefore == variables.metadataAfter ||
        (variables.metadataBefore.filter(k, !(k in variables.metadataAfter)) +
          variables.metadataAfter.filter(k, !(k in variables.metadataBefore) || variables.metadataBefore[k] != variables.metadataAfter[k])
        ).all(k, k in ['annotations', 'generation', 'managedFields', 'resourceVersion'])
      reason: Forbidden
      message: ha-sidecar may not change this part of a Pod's metadata. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.specBefore == variables.specAfter ||
        (variables.specBefore.filter(k, !(k in variables.specAfter)) +
          variables.specAfter.filter(k, !(k in variables.specBefore) || variables.specBefore[k] != variables.specAfter[k])
        ).all(k, k in ['tolerations', 'activeDeadlineSeconds'])
      reason: Forbidden
      message: ha-sidecar may not change this part of a Pod's spec. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        object.spec.?activeDeadlineSeconds == oldObject.spec.?activeDeadlineSeconds ||
        variables.mayRemove && object.spec.?activeDeadlineSeconds.orValue(0) == 1 &&
        object.metadata.?ownerReferences.orValue([]).exists(o, o.kind in ['ReplicaSet', 'ReplicationController'])
      reason: Forbidden
      message: ha-sidecar may only set activeDeadlineSeconds to 1, on a ReplicaSet's Pod, and if failover.mode is enforce. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: size(variables.changed) <= 1 && variables.mayRestore
      reason: Forbidden
      message: ha-sidecar may change only its own annotation of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.tolerationsBefore == variables.tolerationsAfter && (variables.secondsBefore == variables.secondsAfter ||
          variables.onlyRemoves && variables.key in variables.annotationsAfter ||
          variables.onlyRestores && variables.key in variables.annotationsBefore)
      reason: Forbidden
      message: ha-sidecar may only remove the tolerationSeconds of a Pod with its annotation, and restore them. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.mayRemove ||
        variables.onlyRestores && variables.changed.all(k, !(k in variables.annotationsAfter))
      reason: Forbidden
      message: unless failover.mode is enforce, ha-sidecar may only restore the tolerationSeconds of a Pod. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/policy-volumes.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-volumes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: volumes
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar'
  matchConstraints:
    matchPolicy: Equivalent
    objectSelector: {}
    namespaceSelector: {}
    resourceRules:
      - apiGroups: [""]
        apiVersions: ["*"]
        operations: ["UPDATE"]
        resources: ["persistentvolumes"]
        scope: "*"
  variables:
    - name: lifted
      expression: "false"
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
        ).all(k, k.matches(r'^()$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own labels of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.annotationsBefore == variables.annotationsAfter ||
        (variables.annotationsBefore.filter(k, !(k in variables.annotationsAfter)) +
          variables.annotationsAfter.filter(k, !(k in variables.annotationsBefore) || variables.annotationsBefore[k] != variables.annotationsAfter[k])
        ).all(k, k.matches(r'^(ha-sidecar\.io/(failed-nodes|unmountable-on|mount-failed-on)|ha-sidecar\.io/last-move)$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own annotations of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
    - expression: >-
        variables.finalizersBefore == variables.finalizersAfter ||
        (variables.finalizersBefore.filter(k, !(k in variables.finalizersAfter)) +
          variables.finalizersAfter.filter(k, !(k in variables.finalizersBefore))
        ).all(k, k.matches(r'^()$')) ||
        variables.lifted
      reason: Forbidden
      message: ha-sidecar may change only its own finalizers of a PersistentVolume. If the driver or a mutating webhook needs this change, set rbac.admissionPolicy=false
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: ha-sidecar-ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConditions:
    - name: node-monitor
      expression: request.userInfo.username == 'system:serviceaccount:ha-sidecar:ha-sidecar-node-monitor'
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
        variables.after.all(k, k == 'nodereport.ha-sidecar.io/cluster' || k in variables.before && variables.before[k] == variables.after[k]) &&
        variables.before.all(k, k == 'nodereport.ha-sidecar.io/cluster' || k in variables.after)
      message: a node monitor may only change the annotation nodereport.ha-sidecar.io/cluster
---
# Source: ha-sidecar/templates/policy-attachments.yaml
# Without its attacher's finalizer, a VolumeAttachment would vanish while its node can still write.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-attachments
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-attachments
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-configmaps.yaml
# RBAC can limit neither create to a name nor update to a prefix. This policy does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-configmaps
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-configmaps
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-events.yaml
# A kubelet's events about a mount can get a pod moved.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-events
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-events
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-keepoff.yaml
# A driver's attacher ignores the hold. This keeps the driver's volumes off a node that may still have a fenced mount.
# Without the ConfigMap, or after an error, it denies nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-keep-off
  annotations:
    helm.sh/resource-policy: keep
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-keep-off
  validationActions: [Deny]
  paramRef:
    name: ha-sidecar-keep-off
    namespace: "ha-sidecar"
    parameterNotFoundAction: Allow
---
# Source: ha-sidecar/templates/policy-leases.yaml
# RBAC can limit update to a name, but not create. A Lease of another name could keep its real owner from leading.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-leases
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-leases
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-networkfences.yaml
# RBAC cannot limit which NetworkFences are written, or what they block. This policy does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-networkfences
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-networkfences
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-nodes.yaml
# RBAC cannot limit a patch to some fields of a Node. This policy does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-nodes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-nodes
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-pods.yaml
# A patch of a pod's status can change its labels and addresses, and so redirect a Service.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-pods
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-pods
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-tolerations.yaml
# RBAC cannot limit a patch to the tolerations and the deadline of a pod. This policy does. Never delete it before the role tolerations.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-tolerations
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-tolerations
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/policy-volumes.yaml
# A change of a PersistentVolume's claim and reclaim policy would delete its data.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-volumes
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-volumes
  validationActions: [Deny]
---
# Source: ha-sidecar/templates/rbac-nodemonitor.yaml
# RBAC cannot limit a monitor to its own node. This policy does, and allows no other change to a
# CSINode.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: ha-sidecar-ha-sidecar-node-monitor
  labels:
    helm.sh/chart: ha-sidecar-0.2.0
    app.kubernetes.io/name: ha-sidecar
    app.kubernetes.io/instance: ha-sidecar
    app.kubernetes.io/version: "0.2.0"
    app.kubernetes.io/component: cluster
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: ha-sidecar-ha-sidecar-node-monitor
  validationActions: [Deny]
