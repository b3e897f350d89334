{{- if include "ha-sidecar.patchesTolerations" . }}
# RBAC cannot limit a patch to the tolerations and the deadline of a pod. This policy does. Never delete it before the role tolerations.
{{ include "ha-sidecar.tolerationPolicy" (dict "root" . "part" "tolerations" "account" (include "ha-sidecar.serviceAccountName" .)
  "mayRemove" (ne (include "ha-sidecar.mayRemovePods" .) "") "shared" (not (include "ha-sidecar.cluster" .))) }}
{{- end }}
