{{- if and (include "ha-sidecar.nodeMonitorEnabled" .) .Values.nodeMonitor.createDaemonSet }}
{{- $selector := printf "{app.kubernetes.io/name: %s-node-monitor, app.kubernetes.io/instance: %s}" (include "ha-sidecar.nodeMonitorApp" .) .Release.Name }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ha-sidecar.nodeMonitorAccount" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-node-monitor
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
spec:
  updateStrategy:
    rollingUpdate: {maxUnavailable: 10%}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      {{- with include "ha-sidecar.userLabels" (dict "root" . "labels" .Values.nodeMonitor.podLabels) }}
      labels:
        {{- fromYaml $selector | toYaml | nindent 8 }}
        {{- nindent 8 . }}
      {{- else }}
      labels: {{ $selector }}
      {{- end }}
      {{- with include "ha-sidecar.mergeStrings" (list .Values.nodeMonitor.podAnnotations) }}
      annotations:
        {{- nindent 8 . }}
      {{- end }}
    spec:
      # Lets the monitor check whether any process still uses a fenced volume or a dead mount.
      hostPID: true
      serviceAccountName: {{ include "ha-sidecar.nodeMonitorAccount" . }}
      {{- with include "ha-sidecar.priorityClassName" . }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with include "ha-sidecar.pullSecrets" . | fromJsonArray }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeMonitor.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # These nodes run no DaemonSet, so its rollout would never end.
      affinity:
        {{- include "ha-sidecar.nodeMonitorAffinity" . | nindent 8 }}
      {{- with .Values.nodeMonitor.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- include "ha-sidecar.spreadConstraints" (dict "constraints" . "selector" $selector) | nindent 8 }}
      {{- end }}
      # The monitor must run wherever the driver may, regardless of taints.
      tolerations:
        {{- toYaml .Values.nodeMonitor.tolerations | nindent 8 }}
      containers:
        -
          {{- include "ha-sidecar.nodeMonitorContainerOf" . | nindent 10 }}
      volumes:
        {{- include "ha-sidecar.nodeMonitorVolumes" . | nindent 8 }}
{{- end }}
