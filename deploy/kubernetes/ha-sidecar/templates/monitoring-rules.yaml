{{- /* The value monitoring is missing if it was left blank, and after ha-sidecar.renderNothing. */ -}}
{{- $values := (.Values.monitoring).prometheusRule | default dict -}}
{{- if $values.enabled }}
{{- /* The Prometheus Operator names the job after the PodMonitor. */ -}}
{{- $job := printf "%s/%s" .Release.Namespace (include "ha-sidecar.fullname" .) }}
{{- $page := $values.runbookURL | default "https://github.com/ha-sidecar/ha-sidecar/blob/main/docs/troubleshooting.md" }}
{{- $clusterLabel := $values.clusterLabel | default "cluster" }}
{{- $perNode := .Values.provisioner.nodeDeployment.enabled }}
{{- /* These alerts would fire for what the values ask for, or repeat another alert. */ -}}
{{- $omitted := dict
  "HASidecarNoStandby" (or $perNode (and .Values.deployment.create (lt (int .Values.replicas) 2)))
  "HASidecarNodeProvisionerDown" (not $perNode)
  "HASidecarNotEnforcing" (not (include "ha-sidecar.runs" (dict "root" . "name" "failover")))
  "HASidecarNodesUnmonitored" (not (include "ha-sidecar.nodeMonitorEnabled" .)) }}
{{- /* An upgrade of the driver can switch failover off behind this release. */ -}}
{{- $mayLoseEnforce := and (not .Values.deployment.create) (eq (include "ha-sidecar.mode" .) "enforce") }}
{{- $disabled := $values.disabled | default list }}
{{- $names := list }}
{{- $groups := list }}
{{- range $group := (.Files.Get "files/alerts.yaml" | replace "$job" $job | fromYaml).groups }}
{{- $rules := list }}
{{- range $rule := $group.rules }}
{{- $names = append $names $rule.alert }}
{{- if and (eq $rule.alert "HASidecarNotEnforcing") $mayLoseEnforce }}
{{- $enforcing := printf `ha_sidecar_failover_info{job=%q, mode="enforce"}` $job }}
{{- $_ := set $rule "expr" (printf `max by (cluster) (max_over_time(up{job=%q, cluster!=""}[6h])) unless on (cluster) %s or on () absent(%s)` $job $enforcing $enforcing) }}
{{- $_ = set $rule.labels "mode" "enforce" }}
{{- $_ = set $rule "for" "10m" }}
{{- $_ = set $rule.annotations "description" "The chart says enforce, but no replica enforces. The last upgrade of the driver probably lacked the post-renderer or its arguments." }}
{{- end }}
{{- $_ := set $rule "expr" (regexReplaceAll `(\(|, )cluster\b` $rule.expr (printf "${1}%s" $clusterLabel)) }}
{{- $_ = merge $rule.labels (dict "namespace" $.Release.Namespace "job" $job "driver" (include "ha-sidecar.driverName" $)) }}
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
