{{- if include "ha-sidecar.patchesTolerations" . }}
{{- $policy := include "ha-sidecar.policyName" (dict "root" . "part" "tolerations") }}
# Keeps Kubernetes from starting a second writer. Without its policy, this role could change the image of any pod.
# It stays in observe mode, which restores the tolerations.
{{ include "ha-sidecar.clusterRoleHead" (dict "root" . "part" "tolerations" "annotations" (dict "ha-sidecar.io/limited-by" $policy)) }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [patch]
  {{- if not (or .Values.serviceAccount.create (include "ha-sidecar.cluster" .)) }}
  # No such resource exists. The policy of another driver's release reads this rule, if that driver shares the account.
  - apiGroups: [ha-sidecar.io]
    resources: [tolerations]
    resourceNames: [tolerations.ha-sidecar.io/{{ include "ha-sidecar.driverName" . | lower }}]
    verbs: [restore{{ if include "ha-sidecar.mayRemovePods" . }}, remove{{ end }}]
  {{- end }}
---
{{ include "ha-sidecar.clusterRoleBinding" (dict "root" . "part" "tolerations") }}
{{- end }}
