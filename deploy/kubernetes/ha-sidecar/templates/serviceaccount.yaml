{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ha-sidecar.serviceAccountName" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" . "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
{{- end }}
