{{- if and .Values.rbac.create (include "ha-sidecar.mayRun" (dict "root" . "name" "health")) }}
{{- $cluster := include "ha-sidecar.cluster" . }}
# Health: reads which pods use which volumes, the kubelets' reports and their heartbeats.
{{- if not $cluster }} On claims it
# writes only status.healthStatus.
{{- end }}
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "health") }}
rules:
  {{- if $cluster }}
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch]
  {{- else }}
  - apiGroups: [""]
    resources: [persistentvolumeclaims, pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims/status]
    verbs: [patch]
  {{- end }}
  # Reads why a pod waits for its volume on a node where the volume failed before, and records those
  # nodes on the PersistentVolume.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [patch]
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "health") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.roleName" (dict "root" . "part" "heartbeats" "namespace" "kube-node-lease") }}
  namespace: kube-node-lease
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "heartbeats" "namespace" "kube-node-lease") }}
{{- end }}
