{{/* The value with the dotted path .name, as JSON. */}}
{{- define "ha-sidecar.valueAt" -}}
{{- $value := .root.Values -}}
{{- range splitList "." .name }}{{ $value = index ($value | default dict) . }}{{ end -}}
{{- toJson $value -}}
{{- end -}}

{{/* The values without which a template fails, or renders a flag that the program refuses. Helm drops the
default of a key that is left blank. */}}
{{- define "ha-sidecar.requiredValues" -}}
durations: [sidecar.timeout, provisioner.nodeDeployment.baseDelay, provisioner.nodeDeployment.maxDelay,
  failover.evictDeadline, failover.evictGraceMax, health.interval, health.confirmAfter,
  leaderElection.leaseDuration, leaderElection.renewDeadline, leaderElection.retryPeriod
  {{- if include "ha-sidecar.nodeMonitorEnabled" . }}, nodeMonitor.interval, nodeMonitor.timeout{{ end }}
  {{- if (.Values.failover).reconnectTimeout }}, failover.reconnectTimeout{{ end }}
  {{- if (.Values.failover).holdOff }}, failover.holdOff{{ end }}
  {{- if ((.Values.monitoring).podMonitor).interval }}, monitoring.podMonitor.interval{{ end }}]
others: [deployment.create, replicas, driver.socketName, driver.socketVolume, driver.attachRequired,
  sidecar.controllers, sidecar.workerThreads, sidecar.httpPort, sidecar.verbosity,
  provisioner.workerThreads, provisioner.strictTopology, provisioner.extraCreateMetadata,
  provisioner.nodeDeployment.enabled, provisioner.nodeDeployment.immediateBinding, provisioner.nodeDeployment.maxUnavailable,
  failover.mode, failover.fence, failover.maxFailingNodes, failover.movesPerMinute, health.confirmations,
  serviceAccount.create, rbac.create, terminationGracePeriodSeconds, podDisruptionBudget.create
  {{- if include "ha-sidecar.nodeMonitorEnabled" . }},
  nodeMonitor.createDaemonSet, nodeMonitor.kubeletDir, nodeMonitor.readDevices, nodeMonitor.writeProbe, nodeMonitor.httpPort
  {{- end }}]
{{- end -}}

{{/* What the schema could refuse only with a message that does not help. */}}
{{- define "ha-sidecar.validateSpelling" -}}
{{- $required := include "ha-sidecar.requiredValues" . | fromYaml -}}
{{- range $name := concat $required.durations $required.others -}}
{{- $value := include "ha-sidecar.valueAt" (dict "root" $ "name" $name) -}}
{{- if eq $value "null" -}}
{{- fail (printf "%s has no value: set one, or remove the blank key to get the default. If you upgrade with --reuse-values, use --reset-then-reuse-values" $name) -}}
{{- else if and (has $name $required.durations) (not (include "ha-sidecar.isDuration" (trimAll `"` $value))) -}}
{{- fail (printf "%s=%s is no duration: write a number with the unit ms, s, m or h, such as 60s or 1m30s" $name (trimAll `"` $value)) -}}
{{- end -}}
{{- end -}}
{{- if .Values.serviceMonitor -}}
{{- fail "remove serviceMonitor: the chart has no Service. To have Prometheus scrape the pods, set monitoring.podMonitor.enabled=true" -}}
{{- end -}}
{{- end -}}

{{/* An upgrade keeps the value with which the release was installed. If that won over the other one, the pods would
keep the old image unnoticed. A packaged chart has a default for image, which sidecar.image may replace. */}}
{{- define "ha-sidecar.validateImage" -}}
{{- $repository := ((.Values.sidecar).image).repository -}}
{{- if kindIs "map" .Values.image -}}
{{- fail "image is the whole name, and has no keys below it: write --set image=registry.example.com/ha-sidecar:TAG. The pull policy is sidecar.image.pullPolicy" -}}
{{- else if and .Values.image $repository (ne .Values.image $repository) (ne .Values.image (.Files.Get "files/defaults.yaml" | fromYaml).image) -}}
{{- fail (printf "image=%s and sidecar.image.repository=%s both name ha-sidecar's image: remove one. To keep image, add --set sidecar.image.repository=,sidecar.image.tag=,sidecar.image.digest=" .Values.image $repository) -}}
{{- end -}}
{{- end -}}

{{/* The values of the chart's own pod, which the API server or the kubelet would refuse later. */}}
{{- define "ha-sidecar.validatePod" -}}
{{- range $key, $_ := include "ha-sidecar.labels" . | fromYaml -}}
{{- if hasKey ($.Values.podLabels | default dict) $key -}}
{{- fail (printf "podLabels has %s, which the chart sets: remove it" $key) -}}
{{- end -}}
{{- end -}}
{{- $cluster := include "ha-sidecar.cluster" . -}}
{{- $volumes := list (ternary "ha-sidecar-power" "" (ne (include "ha-sidecar.powerSecret" .) "")) (ternary .Values.driver.socketVolume "" (not $cluster)) -}}
{{- range .Values.volumes }}{{ $volumes = append $volumes .name }}{{ end -}}
{{- range $name, $mounts := dict "cluster" (.Values.cluster).volumeMounts "driver" .Values.driver.volumeMounts -}}
{{- range $mounts -}}
{{- if not (has .name $volumes) -}}
{{- fail (printf "%s.volumeMounts mounts %s, which is not in volumes: add it there" $name .name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if not $cluster }}{{ include "ha-sidecar.validateEndpoint" . }}{{ end -}}
{{- include "ha-sidecar.validateReplaced" . -}}
{{- end -}}

{{/* An upstream sidecar beside our controller either holds its lease, so that none of our controllers
runs, or has no lease and acts on the same objects. */}}
{{- define "ha-sidecar.validateReplaced" -}}
{{- range $controller := list "resizer" "snapshotter" -}}
{{- if include "ha-sidecar.runs" (dict "root" $ "name" $controller) -}}
{{- range $key := list "extraContainers" "initContainers" -}}
{{- range index $.Values $key -}}
{{- $upstream := printf `(csi|external)-%s([:@][^/]*)?$` $controller -}}
{{- if or (regexMatch $upstream (toString .name)) (regexMatch $upstream (toString .image)) -}}
{{- fail (printf "%s has %v, which the %s in sidecar.controllers replaces: remove the container, or remove %s from sidecar.controllers" $key .name $controller $controller) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* An endpoint that was copied from the vendor's manifest is outside the socket's volume, so ha-sidecar
would wait for the driver without end. A path below one of the user's own mounts may be right. */}}
{{- define "ha-sidecar.validateEndpoint" -}}
{{- $driver := .Values.driver -}}
{{- $settings := concat ($driver.command | default list) ($driver.args | default list) | include "ha-sidecar.joinedArgs" | fromJsonArray -}}
{{- range $driver.env }}{{ $settings = append $settings (printf "%v=%v" .name .value) }}{{ end -}}
{{- range $setting := $settings -}}
{{- if regexMatch `^(--?(csi[-_]?)?endpoint|--?csi[-_]address|CSI_ENDPOINT)=(unix:|/)[^$]*$` $setting -}}
{{- $path := regexReplaceAll "^[^=]+=(unix:)?/*" $setting "/" | clean -}}
{{- $shared := eq (trimPrefix "/var" $path) (include "ha-sidecar.socket" $) -}}
{{- range $driver.volumeMounts }}{{ $shared = or $shared (hasPrefix (printf "%s/" (clean .mountPath)) $path) }}{{ end -}}
{{- if not $shared -}}
{{- fail (printf "the driver has %s, but ha-sidecar connects to %s. Pass $(CSI_ENDPOINT) in driver.args, and leave CSI_ENDPOINT out of driver.env" $setting (include "ha-sidecar.socket" $)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
