{{- /* Helm renders this file first. These checks also apply to a release that renders no container. */ -}}
{{- include "ha-sidecar.validateSpelling" . -}}
{{- if include "ha-sidecar.waitsForParent" . -}}
{{- include "ha-sidecar.renderNothing" . -}}
{{- else if include "ha-sidecar.cluster" . -}}
{{- include "ha-sidecar.validateCluster" . -}}
{{- else -}}
{{- include "ha-sidecar.validateNoCluster" . -}}
{{- end -}}
