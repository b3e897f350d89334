{{- if and .Values.rbac.create (include "ha-sidecar.runsMover" .) }}
# The ConfigMaps with the last outages, and in which holds outlive their Nodes. Observe mode only removes holds that have ended.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-holds
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
rules:
  {{- if include "ha-sidecar.mayRemovePods" . }}
  # resourceNames cannot restrict create.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "ha-sidecar.historyName" . }}]
    verbs: [get, update]
  {{- end }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [ha-sidecar-holds-{{ include "ha-sidecar.driverName" . | lower }}]
    verbs: [get, update]
---
{{ include "ha-sidecar.roleBinding" (dict "root" . "part" "holds" "namespace" .Release.Namespace) }}
{{- end }}
