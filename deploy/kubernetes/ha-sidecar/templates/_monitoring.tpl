{{/* The labels and annotations of an object that Prometheus or Grafana selects by .labels, which therefore win. */}}
{{- define "ha-sidecar.monitoringMetadata" -}}
{{- $metadata := include "ha-sidecar.metadata" . | fromYaml -}}
{{- set $metadata "labels" (merge dict (.labels | default dict) $metadata.labels) | toYaml -}}
{{- end -}}

{{/* The PodMonitor .name. It scrapes the pods with .selector at .portNumber, or without a selector the
chart's pods with .ownLabels at .portName. */}}
{{- define "ha-sidecar.podMonitor" -}}
{{- $values := .root.Values.monitoring.podMonitor -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .name }}
  namespace: {{ .root.Release.Namespace }}
  {{- include "ha-sidecar.monitoringMetadata" (dict "root" .root "labels" $values.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- .selector | default .ownLabels | toYaml | nindent 6 }}
  podMetricsEndpoints:
    - path: /metrics
      {{- if not .selector }}
      port: {{ .portName }}
      {{- end }}
      interval: {{ $values.interval | default "30s" }}
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}
        {{- if .selector }}
        # Another chart's pod may not declare the port. All its targets get one address and the same labels,
        # and Prometheus scrapes equal targets once.
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], targetLabel: __address__, regex: "([^:]+)", replacement: "$1:{{ .portNumber }}"}
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_ip], targetLabel: __address__, regex: "(.*:.*)", replacement: "[$1]:{{ .portNumber }}"}
        - {action: labeldrop, regex: container}
        {{- end }}
{{- end -}}
