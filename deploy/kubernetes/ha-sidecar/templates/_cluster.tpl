{{/* "true" if this release runs "ha-sidecar cluster". The value cluster is missing if it was left blank. */}}
{{- define "ha-sidecar.cluster" -}}
{{- if (.Values.cluster).enabled }}true{{ end -}}
{{- end -}}

{{/* The name of the Secret with the power devices, or nothing. */}}
{{- define "ha-sidecar.powerSecret" -}}
{{- ((.Values.cluster).power).secretName | default "" -}}
{{- end -}}

{{/* cluster.drivers with commas. --set keeps the blank in {a, b}. */}}
{{- define "ha-sidecar.clusterDrivers" -}}
{{- join "," .Values.cluster.drivers | nospace -}}
{{- end -}}

{{/* The image of the Deployment as YAML: sidecar.image, with what cluster.power.image sets. */}}
{{- define "ha-sidecar.clusterImage" -}}
{{- $image := include "ha-sidecar.imageParts" (dict "image" .Values.sidecar.image "name" "sidecar.image") | fromYaml -}}
{{- $power := include "ha-sidecar.imageParts" (dict "image" (.Values.cluster.power).image "name" "cluster.power.image") | fromYaml -}}
{{- if or $power.repository $power.tag -}}
{{- /* That digest is of another image. */ -}}
{{- $_ := unset $image "digest" -}}
{{- end -}}
{{- range $key, $value := $power }}{{ if $value }}{{ $_ := set $image $key $value }}{{ end }}{{ end -}}
{{- toYaml $image -}}
{{- end -}}

{{- define "ha-sidecar.clusterArgs" -}}
- cluster
{{- with include "ha-sidecar.clusterDrivers" . }}
- --drivers={{ . }}
{{- end }}
{{- range $class, $value := .Values.cluster.fences }}
{{- $kind := $value | trim | lower }}
{{- if not (has $kind (list "detach" "network" "none")) }}
{{- fail (printf "cluster.fences.%s is %q: set it to detach, network or none" $class $value) }}
{{- end }}
- --class-fences={{ $class }}={{ $kind }}
{{- end }}
{{- if include "ha-sidecar.powerSecret" . }}
- --power-config=/etc/ha-sidecar/power/power.yaml
{{- end }}
- {{ include "ha-sidecar.httpArg" . }}
{{ include "ha-sidecar.leaderArgs" . }}
{{- end -}}

{{- define "ha-sidecar.clusterMounts" -}}
{{- if include "ha-sidecar.powerSecret" . }}
- {name: ha-sidecar-power, mountPath: /etc/ha-sidecar/power, readOnly: true}
{{- end }}
{{- with .Values.cluster.volumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "ha-sidecar.clusterVolumes" -}}
{{- with include "ha-sidecar.powerSecret" . }}
- name: ha-sidecar-power
  secret: {secretName: {{ quote . }}}
{{- end }}
{{- with .Values.volumes }}
{{ toYaml . }}
{{- end }}
{{- end -}}
