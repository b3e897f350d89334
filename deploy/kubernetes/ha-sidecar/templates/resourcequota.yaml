{{- $class := include "ha-sidecar.priorityClassName" . }}
{{- if and (include "ha-sidecar.cluster" .) (hasPrefix "system-" $class) (ne .Release.Namespace "kube-system") }}
# GKE admits a system priority class only in a namespace that has a quota for it. This one is not meant as a limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "ha-sidecar.fullname" . }}-priority
  namespace: {{ .Release.Namespace }}
  {{- include "ha-sidecar.metadata" (dict "root" .) | nindent 2 }}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [{{ $class }}]}
{{- end }}
