{{- /* The value monitoring is missing after helm upgrade --reuse-values from a chart that had none. */ -}}
{{- $values := (.Values.monitoring).prometheusRule | default dict -}}
{{- if $values.enabled }}
{{- /* The Prometheus Operator names the job after the PodMonitor. */ -}}
{{- $job := printf "%s/%s" .Release.Namespace (include "ha-sidecar.fullname" .) }}
{{- $page := $values.runbookURL | default "https://github.com/ha-sidecar/ha-sidecar/blob/main/docs/troubleshooting.md" }}
{{- $perNode := .Values.provisioner.nodeDeployment.enabled }}
{{- /* These alerts would fire for what the values ask for, or repeat another alert. */ -}}
{{- $omitted := dict
  "HASidecarNoStandby" (or $perNode (and .Values.deployment.create (lt (int .Values.replicas) 2)))
  "HASidecarNodeProvisionerDown" (not $perNode)
  "HASidecarNotEnforcing" (not (include "ha-sidecar.runs" (dict "root" . "name" "failover")))
  "HASidecarNodesUnmonitored" (not (include "ha-sidecar.nodeMonitorEnabled" .)) }}
{{- $disabled := $values.disabled | default list }}
{{- $names := list }}
{{- $groups := list }}
{{- range $group := (.Files.Get "files/alerts.yaml" | replace "$job" $job | fromYaml).groups }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
{{- $names = append $names $rule.alert }}
{{- $_ := merge $rule.labels (dict "namespace" $.Release.Namespace "job" $job "driver" (include "ha-sidecar.driverName" $)) }}
{{- $_ = set $rule.annotations "runbook_url" (printf "%s#%s" $page (lower $rule.alert)) }}
{{- if not (or (get $omitted $rule.alert) (has $rule.alert $disabled)) }}{{ $rules = append $rules $rule }}{{ end }}
{{- end }}
{{- if $rules }}{{ $groups = append $groups (dict "name" $group.name "rules" $rules) }}{{ end }}
{{- end }}
{{- range $disabled }}
{{- if not (has . $names) }}
{{- fail (printf "monitoring.prometheusRule.disabled has %q, which is no alert: choose from %s" . (join ", " $names)) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "ha-sidecar.fullname" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.monitoringMetadata" (dict "root" . "labels" $values.labels) | nindent 2 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
