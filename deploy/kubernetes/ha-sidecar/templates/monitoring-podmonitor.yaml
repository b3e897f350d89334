{{- $values := (.Values.monitoring).podMonitor | default dict -}}
{{- if $values.enabled }}
{{- $name := include "ha-sidecar.fullname" . }}
{{- $ofInject := dict }}
{{- range .Values.deployment.selector | default "" | splitList "," | compact }}
{{- $_ := set $ofInject (splitList "=" . | first) (splitList "=" . | last) }}
{{- end }}
{{- $selector := $values.selector | default $ofInject }}
{{- if not (or .Values.deployment.create $selector) }}
{{- fail "with deployment.create=false, monitoring.podMonitor.selector is required: the labels of the pods that have the ha-sidecar container. sidecar.httpPort must be the port of its --http-endpoint" }}
{{- end }}
{{ include "ha-sidecar.podMonitor" (dict "root" . "name" $name
  "selector" $selector "portNumber" (int .Values.sidecar.httpPort)
  "ownLabels" (include "ha-sidecar.selectorLabels" . | fromYaml) "portName" "http") }}
{{- if include "ha-sidecar.nodeMonitorEnabled" . }}
{{- if not (or .Values.nodeMonitor.createDaemonSet $values.nodeMonitorSelector) }}
{{- fail "with nodeMonitor.createDaemonSet=false, monitoring.podMonitor.nodeMonitorSelector is required: the labels of the pods that have the node monitor" }}
{{- end }}
---
{{ include "ha-sidecar.podMonitor" (dict "root" . "name" (printf "%s-node-monitor" $name)
  "selector" $values.nodeMonitorSelector "portNumber" (int .Values.nodeMonitor.httpPort)
  "ownLabels" (dict "app.kubernetes.io/name" (printf "%s-node-monitor" (include "ha-sidecar.nodeMonitorApp" .)) "app.kubernetes.io/instance" .Release.Name) "portName" "node-monitor") }}
{{- end }}
{{- end }}
