# The rights of the other projects' programs are not under test.
apiVersion: v1
kind: ServiceAccount
metadata: {name: csi}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: rook-ceph-csi}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects:
  - {kind: ServiceAccount, name: csi, namespace: rook-ceph}
