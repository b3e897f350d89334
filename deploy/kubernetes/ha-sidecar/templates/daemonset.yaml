{{- if and .Values.deployment.create .Values.provisioner.nodeDeployment.enabled }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "ha-sidecar.fullname" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
spec:
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: {{ include "ha-sidecar.intOrString" .Values.provisioner.nodeDeployment.maxUnavailable }}
      # Two pods on a node would compete for the socket and the journal.
      maxSurge: 0
  selector:
    matchLabels:
      {{- include "ha-sidecar.selectorLabels" . | nindent 6 }}
  template:
    {{- include "ha-sidecar.podTemplate" . | nindent 4 }}
{{- end }}
