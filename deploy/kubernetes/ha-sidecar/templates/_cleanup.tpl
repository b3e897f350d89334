{{/* "true" if the release has the cleanup hook. An uninstall fails if its Job cannot run, so by default it is there only
where ha-sidecar may have left something. Helm decides that at the last install or upgrade. */}}
{{- define "ha-sidecar.cleansUp" -}}
{{- $cluster := include "ha-sidecar.cluster" . -}}
{{- $chosen := ternary (.Values.cluster).cleanupJob .Values.driver.cleanupJob (ne $cluster "") -}}
{{- $isOff := eq (include "ha-sidecar.mode" .) "off" -}}
{{- if not .Values.rbac.create -}}
{{- else if not (or $cluster (include "ha-sidecar.mayLimitPodPatches" .)) -}}
{{- else if kindIs "bool" $chosen -}}
{{- if $chosen }}true{{ end -}}
{{- else if not (and (include "ha-sidecar.hasImage" .) (lookup "v1" "Namespace" "" "kube-system")) -}}
{{- else if and $cluster (or (include "ha-sidecar.mayRemovePods" .) (lookup "v1" "ConfigMap" .Release.Namespace "ha-sidecar-keep-off")) -}}
true
{{- else if $isOff -}}
{{- include "ha-sidecar.couldRemovePods" . -}}
{{- else if and (include "ha-sidecar.mayEnforce" .) (include "ha-sidecar.jobOutlivesRelease" .) -}}
true
{{- end -}}
{{- end -}}

{{/* "true" if the roles that this upgrade replaces let ha-sidecar evict pods. */}}
{{- define "ha-sidecar.couldRemovePods" -}}
{{- $role := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" (printf "%s-hacontroller" (include "ha-sidecar.sharedName" .)) -}}
{{- range $role.rules }}{{ if has "pods/eviction" .resources }}true{{ end }}{{ end -}}
{{- end -}}

{{/* "true" if the values or a pod enforce. Where another chart has the container, the values may not name its mode. */}}
{{- define "ha-sidecar.mayEnforce" -}}
{{- if include "ha-sidecar.mayRemovePods" . -}}
{{- if or (eq (include "ha-sidecar.mode" .) "enforce") (include "ha-sidecar.enforcingPod" .) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* "true" unless the uninstall of a parent chart deletes the namespace or a pull secret before the Job can start. */}}
{{- define "ha-sidecar.jobOutlivesRelease" -}}
{{- $outlives := true -}}
{{- if contains "/charts/" .Template.BasePath -}}
{{- $needed := list (lookup "v1" "Namespace" "" .Release.Namespace) -}}
{{- range (include "ha-sidecar.cleanupPlacement" . | fromJson).imagePullSecrets -}}
{{- $secret := lookup "v1" "Secret" $.Release.Namespace .name -}}
{{- /* One that is missing is probably about to be created by this release. */ -}}
{{- if not $secret }}{{ $outlives = false }}{{ end -}}
{{- $needed = append $needed $secret -}}
{{- end -}}
{{- range $needed -}}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name }}{{ $outlives = false }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if $outlives }}true{{ end -}}
{{- end -}}

{{/* The fields of the Job's pod that let it run and pull its image wherever ha-sidecar does, as JSON. */}}
{{- define "ha-sidecar.cleanupPlacement" -}}
{{- $fields := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "hostNetwork" -}}
{{- if not (or .Values.deployment.create (include "ha-sidecar.cluster" .)) -}}
{{- $driver := include "ha-sidecar.driverPlacement" . | fromJson -}}
{{- $secrets := concat (include "ha-sidecar.pullSecrets" . | fromJsonArray) $driver.imagePullSecrets -}}
{{- $fields = set $driver "imagePullSecrets" (uniq $secrets) -}}
{{- end -}}
{{- toJson $fields -}}
{{- end -}}
