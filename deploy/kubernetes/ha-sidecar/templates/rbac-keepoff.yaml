{{- if and .Values.rbac.create (include "ha-sidecar.cluster" .) (include "ha-sidecar.runsMover" .) }}
# The names that the policy keep-off denies. Observe mode only removes those whose hold has ended.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-keep-off
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  {{- if include "ha-sidecar.mayRemovePods" . }}
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  {{- end }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-keep-off]
    verbs: [get, update]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "keep-off" "namespace" .Release.Namespace) }}
{{- end }}
