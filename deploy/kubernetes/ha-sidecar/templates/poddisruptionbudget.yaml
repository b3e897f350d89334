{{- if and .Values.deployment.create (not .Values.provisioner.nodeDeployment.enabled) .Values.podDisruptionBudget.create (gt (int .Values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "ha-sidecar.fullname" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "ha-sidecar.selectorLabels" . | nindent 6 }}
{{- end }}
