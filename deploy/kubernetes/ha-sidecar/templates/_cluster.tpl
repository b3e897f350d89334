{{/* "true" if this release runs "ha-sidecar cluster". The value cluster is missing if it was left blank. */}}
{{- define "ha-sidecar.cluster" -}}
{{- if kindIs "bool" (.Values.cluster).enabled -}}
{{- if .Values.cluster.enabled }}true{{ end -}}
{{- else if not (or (include "ha-sidecar.isForADriver" .) (contains "/charts/" ((.Template).BasePath | default ""))) -}}
true
{{- end -}}
{{- end -}}

{{/* "true" if the values name a driver, or leave the container to a driver's pod. */}}
{{- define "ha-sidecar.isForADriver" -}}
{{- if or (.Values.driver).name ((.Values.driver).image).repository (not (.Values.deployment).create) }}true{{ end -}}
{{- end -}}

{{/* helm upgrade --set drops all earlier values, and what is left means "ha-sidecar cluster". Without this check, Helm
would then delete a driver's controller, or the roles of its sidecar. A sidecar on each node may have no Role. */}}
{{- define "ha-sidecar.validateWasNoSidecar" -}}
{{- if and .Release.IsUpgrade (not (.Values.cluster).enabled) -}}
{{- range $kind, $api := dict "Role" "rbac.authorization.k8s.io/v1" "Deployment" "apps/v1" "DaemonSet" "apps/v1" -}}
{{- range (lookup $api $kind $.Release.Namespace "").items -}}
{{- $labels := .metadata.labels | default dict -}}
{{- $isOurs := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (get $labels "app.kubernetes.io/name") $.Chart.Name) -}}
{{- if and $isOurs (has (get $labels "app.kubernetes.io/component") (list "csi-controller" "csi-node")) -}}
{{- fail (printf "release %s is a driver's sidecar, but these values name no driver: pass its values file, or add --reset-then-reuse-values. To replace it with ha-sidecar cluster, set cluster.enabled=true" $.Release.Name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The name of the Secret with the power devices, or nothing. */}}
{{- define "ha-sidecar.powerSecret" -}}
{{- ((.Values.cluster).power).secretName | default "" -}}
{{- end -}}

{{/* cluster.drivers with commas. --set keeps the blank in {a, b}. */}}
{{- define "ha-sidecar.clusterDrivers" -}}
{{- join "," (.Values.cluster).drivers | nospace -}}
{{- end -}}

{{/* The image of the Deployment as YAML: ha-sidecar's, with what cluster.power.image sets. */}}
{{- define "ha-sidecar.clusterImage" -}}
{{- $image := include "ha-sidecar.ownImageParts" . | fromYaml -}}
{{- $power := include "ha-sidecar.imageParts" (dict "image" ((.Values.cluster).power).image "name" "cluster.power.image") | fromYaml -}}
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
{{- range $class, $value := (.Values.cluster).fences }}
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
{{- with (.Values.cluster).volumeMounts }}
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
