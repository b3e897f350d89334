{{- if and .Values.rbac.create (include "ha-sidecar.mayRun" (dict "root" . "name" "resizer")) }}
# Expand and modify volumes. Of a claim, only the status is written.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "resizer") }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumes, persistentvolumeclaims/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattributesclasses]
    verbs: [list, watch]
  # Pods show whether a volume is in use, if ha-sidecar does not publish it.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "resizer") }}
{{- end }}
