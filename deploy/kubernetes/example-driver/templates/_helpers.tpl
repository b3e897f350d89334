{{/* The controller's ServiceAccount. */}}
{{- define "example.account" -}}
{{ .Release.Name }}-controller
{{- end -}}
