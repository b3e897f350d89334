{{- if and .Values.deployment.create (not .Values.provisioner.nodeDeployment.enabled) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "ha-sidecar.fullname" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  {{- $hasHostPort := contains `"hostPort":` (toJson (list .Values.extraContainers .Values.initContainers)) }}
  {{- if or .Values.hostNetwork $hasHostPort ((.Values.affinity).podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution }}
  # A new pod cannot share a node with an old one, and there may be no other node for it.
  strategy:
    rollingUpdate: {maxUnavailable: 1}
  {{- end }}
  selector:
    matchLabels:
      {{- include "ha-sidecar.selectorLabels" . | nindent 6 }}
  template:
    {{- include "ha-sidecar.podTemplate" . | nindent 4 }}
{{- end }}
