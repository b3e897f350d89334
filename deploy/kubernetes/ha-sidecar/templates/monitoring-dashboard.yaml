{{- $values := (.Values.monitoring).dashboard | default dict -}}
{{- if $values.enabled }}
{{- $job := printf "%s/%s" .Release.Namespace (include "ha-sidecar.fullname" .) }}
{{- /* Releases must differ in the ConfigMap's name, the file's name, the title and the uid. */ -}}
{{- $name := replace "/" "." $job }}
{{- $dashboard := .Files.Get "files/dashboard.json" | mustFromJson }}
{{- $_ := set $dashboard "uid" (printf "ha-sidecar-%s" (sha256sum $job | trunc 12)) }}
{{- $_ = set $dashboard "title" (printf "ha-sidecar (%s)" $job) }}
{{- range $dashboard.templating.list }}
{{- if eq .name "job" }}{{ $_ = set . "current" (dict "text" $job "value" $job) }}{{ end }}
{{- end }}
{{- $cluster := include "ha-sidecar.cluster" . }}
{{- $attacher := include "ha-sidecar.runs" (dict "root" . "name" "attacher") }}
{{- $health := include "ha-sidecar.runs" (dict "root" . "name" "health") }}
{{- $failover := and (include "ha-sidecar.runs" (dict "root" . "name" "failover")) (ne (include "ha-sidecar.mode" .) "off") }}
{{- /* Each pattern matches some metrics, and its value says whether this release has them. */}}
{{- $exported := dict
  "ha_sidecar_csi_" (not $cluster)
  "ha_sidecar_attach_" $attacher
  "ha_sidecar_provisioner_|controller_persistentvolume" (include "ha-sidecar.runs" (dict "root" . "name" "provisioner"))
  "ha_sidecar_(volumes|health_)" $health
  "ha_sidecar_(stateful_pods|held_nodes|moved_volumes|failover_breaker_)" $failover
  "ha_sidecar_failover_step_" (and $failover (or $cluster $attacher))
  "ha_sidecar_power_" (and $failover (include "ha-sidecar.powerSecret" .))
  "ha_sidecar_node_monitor_" (include "ha-sidecar.nodeMonitorEnabled" .) }}
{{- /* A panel that would always be empty is left out, and so is the heading of a row without panels. */}}
{{- $panels := list }}
{{- $heading := list }}
{{- $lines := dict }}
{{- range $panel := $dashboard.panels }}
{{- $hasData := true }}
{{- range $pattern, $has := $exported }}
{{- if and (not $has) (regexMatch $pattern (toJson $panel.targets)) }}{{ $hasData = false }}{{ end }}
{{- end }}
{{- if eq $panel.type "row" }}
{{- $heading = list $panel }}
{{- else if $hasData }}
{{- $panels = concat $panels $heading (list $panel) }}
{{- $heading = list }}
{{- $y := toString $panel.gridPos.y }}
{{- $_ = set $lines $y (append (get $lines $y | default list) $panel.gridPos) }}
{{- end }}
{{- end }}
{{- /* The panels that remain on a line share its 24 columns. Grafana closes the gaps between lines. */}}
{{- range $line := $lines }}
{{- range $i, $position := $line }}
{{- $_ = set $position "x" (div (mul 24 $i) (len $line)) }}
{{- $_ = set $position "w" (sub (div (mul 24 (add1 $i)) (len $line)) $position.x) }}
{{- end }}
{{- end }}
{{- $_ = set $dashboard "panels" $panels }}
{{- if not $failover }}{{ $_ = unset $dashboard "annotations" }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ $values.namespace | default .Release.Namespace | quote }}
  {{- include "ha-sidecar.monitoringMetadata" (dict "root" . "labels" ($values.labels | default (dict "grafana_dashboard" "1"))) | nindent 2 }}
data:
  {{ $name }}.json: {{ toJson $dashboard | quote }}
{{- end }}
