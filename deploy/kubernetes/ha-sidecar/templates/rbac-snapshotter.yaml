{{- if and .Values.rbac.create (include "ha-sidecar.mayRun" (dict "root" . "name" "snapshotter")) }}
# Create and delete snapshots in the driver. snapshot-controller creates and deletes the objects.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "snapshotter") }}
rules:
  {{- range $kind := list "snapshot" "groupsnapshot" }}
  - apiGroups: [{{ $kind }}.storage.k8s.io]
    resources: [volume{{ $kind }}contents]
    verbs: [get, list, watch, patch]
  - apiGroups: [{{ $kind }}.storage.k8s.io]
    resources: [volume{{ $kind }}contents/status]
    verbs: [patch]
  - apiGroups: [{{ $kind }}.storage.k8s.io]
    resources: [volume{{ $kind }}classes]
    verbs: [list, watch]
  - apiGroups: [{{ $kind }}.storage.k8s.io]
    resources: [volume{{ $kind }}s]
    verbs: [get]
  {{- end }}
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "snapshotter") }}
{{- end }}
