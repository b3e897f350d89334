apiVersion: v1
kind: ServiceAccount
metadata:
  name: sim-controller
  namespace: {{ .Release.Namespace }}
---
# Only what the enabled sidecars need, which is not enough for ha-sidecar.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: sim-controller
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses, csinodes], verbs: [get, list, watch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments], verbs: [get, list, watch, patch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattachments/status], verbs: [patch]}
  {{- if .Values.resizer.enabled }}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [storage.k8s.io], resources: [volumeattributesclasses], verbs: [get, list, watch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: sim-controller
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sim-controller}
subjects:
  - kind: ServiceAccount
    name: sim-controller
    namespace: {{ .Release.Namespace }}
{{- if .Values.controller.leaderElection }}
{{- $name := replace "." "-" .Values.name }}
---
# Without leader election the driver may touch no Lease, so only ha-sidecar's chart can grant that of a new sidecar.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: sim-controller
  namespace: {{ .Release.Namespace }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, update]
    resourceNames:
      - {{ $name }}
      - external-attacher-leader-{{ $name }}
      {{- if .Values.resizer.enabled }}
      - external-resizer-{{ $name }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: sim-controller
  namespace: {{ .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sim-controller}
subjects:
  - kind: ServiceAccount
    name: sim-controller
    namespace: {{ .Release.Namespace }}
{{- end }}
