{{- /* Helm renders this file first. These checks also apply to a release that renders no container. */ -}}
{{- include "ha-sidecar.validateSpelling" . -}}
{{- include "ha-sidecar.validateImage" . -}}
{{- if include "ha-sidecar.waitsForParent" . -}}
{{- include "ha-sidecar.renderNothing" . -}}
{{- else if include "ha-sidecar.cluster" . -}}
{{- include "ha-sidecar.validateWasNoSidecar" . -}}
{{- include "ha-sidecar.validateCluster" . -}}
{{- else -}}
{{- include "ha-sidecar.validateNoCluster" . -}}
{{- end -}}
