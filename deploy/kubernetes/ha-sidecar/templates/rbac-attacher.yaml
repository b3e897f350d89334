{{- if and .Values.rbac.create (include "ha-sidecar.mayRun" (dict "root" . "name" "attacher")) }}
# Attach and detach: finalizers and status, nothing created or deleted.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "attacher") }}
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
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "attacher") }}
{{- end }}
