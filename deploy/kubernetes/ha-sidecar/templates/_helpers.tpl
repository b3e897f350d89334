{{- define "ha-sidecar.fullname" -}}
{{- /* The chart's name is its alias in a parent chart, such as haSidecar, which no object may have in its name. */ -}}
{{- $chart := regexReplaceAll "([a-z0-9])([A-Z])" .Chart.Name "${1}-${2}" | lower | replace "_" "-" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains $chart .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $chart | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "ha-sidecar.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "ha-sidecar.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{ include "ha-sidecar.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/component: {{ if include "ha-sidecar.cluster" . }}cluster{{ else }}{{ ternary "csi-node" "csi-controller" .Values.provisioner.nodeDeployment.enabled }}{{ end }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The name of a role outside the release's namespace. It includes that namespace, so that two
releases of the same name do not collide. */}}
{{- define "ha-sidecar.sharedName" -}}
{{- printf "%s:%s" .Release.Namespace (include "ha-sidecar.fullname" .) -}}
{{- end -}}

{{/* Sets .self to this chart's context: .of itself, or its ha-sidecar subchart under any alias. */}}
{{- define "ha-sidecar.find" -}}
{{- $found := list -}}
{{- range $name, $subchart := .of.Subcharts -}}
{{- with $subchart.Chart.Annotations -}}
{{- if index . "ha-sidecar.io/container" }}{{ $found = append $found $name }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if gt (len $found) 1 -}}
{{- fail (printf "%s are all ha-sidecar: name one, as in include \"ha-sidecar.container\" (index .Subcharts %q)" (join ", " $found) (first $found)) -}}
{{- end -}}
{{- $_ := set . "self" .of -}}
{{- range $found }}{{ $_ := set $ "self" (index $.of.Subcharts .) }}{{ end -}}
{{- end -}}

{{/* Works from this chart and from a parent chart. */}}
{{- define "ha-sidecar.serviceAccountName" -}}
{{- $chart := dict "of" . -}}
{{- include "ha-sidecar.find" $chart -}}
{{- $self := $chart.self -}}
{{- if not (or $self.Values.serviceAccount.create $self.Values.serviceAccount.name) -}}
{{- fail "serviceAccount.create=false needs serviceAccount.name: the pod's existing ServiceAccount" -}}
{{- end -}}
{{- default (include "ha-sidecar.fullname" $self) $self.Values.serviceAccount.name -}}
{{- end -}}

{{/* .image as YAML, with a tag or digest at the end of its repository moved to those fields. .name is
the path of the values, for error messages, and .source that of the repository if it is elsewhere. */}}
{{- define "ha-sidecar.imageParts" -}}
{{- $source := .source | default (printf "%s.repository" .name) -}}
{{- $image := deepCopy (.image | default dict) -}}
{{- $whole := $image.repository | default "" | trim -}}
{{- $digest := regexFind "@.*$" $whole -}}
{{- $tag := regexFind ":[^/:]*$" (trimSuffix $digest $whole) -}}
{{- if or (contains "://" $whole) (hasSuffix ":" $whole) (regexMatch `\s` $whole) (not (regexMatch "^(@sha256:[a-f0-9]{64})?$" $digest)) -}}
{{- fail (printf "%s=%s is no image: write it like registry.example.com/name:TAG" $source $whole) -}}
{{- end -}}
{{- if or (and (or $tag $digest) $image.tag (ne $tag (printf ":%s" $image.tag))) (and $digest $image.digest (ne $digest (printf "@%s" $image.digest))) -}}
{{- fail (printf "%s=%s names one version, and %s.tag or digest another: set %s=%s, or remove that tag or digest" $source $whole .name $source (trimSuffix (print $tag $digest) $whole)) -}}
{{- end -}}
{{- $parts := dict "repository" (trimSuffix (print $tag $digest) $whole) "tag" (trimPrefix ":" $tag) "digest" (trimPrefix "@" $digest) -}}
{{- range $key, $value := $parts }}{{ if $value }}{{ $_ := set $image $key $value }}{{ end }}{{ end -}}
{{- toYaml $image -}}
{{- end -}}

{{/* .image as repository@digest or repository:tag. .tag is the default tag. */}}
{{- define "ha-sidecar.image" -}}
{{- $image := include "ha-sidecar.imageParts" . | fromYaml -}}
{{- $repository := required (printf "%s.repository is required" .name) $image.repository -}}
{{- if $image.digest -}}
{{- printf "%s@%s" $repository $image.digest -}}
{{- else -}}
{{- $tag := default .tag $image.tag -}}
{{- printf "%s:%s" $repository (required (printf "%s.tag or %s.digest is required" .name .name) $tag) -}}
{{- end -}}
{{- end -}}

{{/* "true" if the values name ha-sidecar's image. A release that has only roles need not. */}}
{{- define "ha-sidecar.hasImage" -}}
{{- if or .Values.image .Values.sidecar.image.repository }}true{{ end -}}
{{- end -}}

{{/* The parts of ha-sidecar's image as YAML, from image and sidecar.image. */}}
{{- define "ha-sidecar.ownImageParts" -}}
{{- $image := deepCopy .Values.sidecar.image -}}
{{- $source := "" -}}
{{- if not $image.repository -}}
{{- $_ := set $image "repository" (required "image is required: ha-sidecar's image in your registry, as in --set image=registry.example.com/ha-sidecar:TAG. sidecar.image.repository names it too" .Values.image) -}}
{{- $source = "image" -}}
{{- end -}}
{{- include "ha-sidecar.imageParts" (dict "image" $image "name" "sidecar.image" "source" $source) -}}
{{- end -}}

{{/* The whole name of ha-sidecar's image. */}}
{{- define "ha-sidecar.ownImage" -}}
{{- include "ha-sidecar.image" (dict "image" (include "ha-sidecar.ownImageParts" . | fromYaml) "tag" .Chart.AppVersion "name" "sidecar.image") -}}
{{- end -}}

{{/* failover.mode. YAML reads off without quotes as false. */}}
{{- define "ha-sidecar.mode" -}}
{{- (.Values.failover).mode | default "off" -}}
{{- end -}}

{{/* A number or a percentage. Helm would print a million from a file as 1e+06. */}}
{{- define "ha-sidecar.intOrString" -}}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ int64 . }}{{ end -}}
{{- end -}}

{{/* A list of arguments as JSON, with each pair "--flag", "value" joined to "--flag=value". */}}
{{- define "ha-sidecar.joinedArgs" -}}
{{- $joined := list -}}
{{- range . -}}
{{- if and $joined (regexMatch "^--?[a-zA-Z][^=]*$" (last $joined)) (not (regexMatch "^--?[a-zA-Z]" .)) -}}
{{- $joined = append (initial $joined) (printf "%s=%s" (last $joined) .) -}}
{{- else -}}
{{- $joined = append $joined . -}}
{{- end -}}
{{- end -}}
{{- toJson $joined -}}
{{- end -}}

{{/* The value of the flag that matches .name in sidecar.extraArgs, or .default. */}}
{{- define "ha-sidecar.flag" -}}
{{- $value := .default -}}
{{- range include "ha-sidecar.joinedArgs" .root.Values.sidecar.extraArgs | fromJsonArray -}}
{{- if regexMatch (printf "^--?%s=" $.name) . }}{{ $value = regexReplaceAll "^[^=]+=" . "" }}{{ end -}}
{{- end -}}
{{- $value -}}
{{- end -}}

{{- define "ha-sidecar.timeout" -}}
{{- include "ha-sidecar.flag" (dict "root" . "name" "timeout" "default" .Values.sidecar.timeout) -}}
{{- end -}}

{{- define "ha-sidecar.drainTimeout" -}}
{{- include "ha-sidecar.flag" (dict "root" . "name" "drain[-_]timeout" "default" "20s") -}}
{{- end -}}

{{/* The name in the Lease, the hold and the node's report. In ha-sidecar cluster, all drivers share one. */}}
{{- define "ha-sidecar.driverName" -}}
{{- if include "ha-sidecar.cluster" . -}}
cluster
{{- else -}}
{{- required "driver.name is required: the name that the driver's GetPluginInfo returns. To run beside the drivers' own sidecars instead, set cluster.enabled=true" .Values.driver.name -}}
{{- end -}}
{{- end -}}

{{/* "true" when sidecar.controllers names the controller .name, by the rules of --controllers. "*" has
neither the resizer nor the snapshotter: an upgrade would wait for the leases of the upstream sidecars. */}}
{{- define "ha-sidecar.selected" -}}
{{- $list := .root.Values.sidecar.controllers -}}
{{- $implied := and (has "*" $list) (not (has .name (list "resizer" "snapshotter"))) -}}
{{- if and (or $implied (has .name $list)) (not (has (printf "-%s" .name) $list)) -}}true{{- end -}}
{{- end -}}

{{/* "true" when the controller .name runs. With nodeDeployment only the provisioner and the snapshotter can. */}}
{{- define "ha-sidecar.runs" -}}
{{- if include "ha-sidecar.cluster" .root -}}
{{- if has .name (list "health" "failover") }}true{{ end -}}
{{- else if or (has .name (list "provisioner" "snapshotter")) (not .root.Values.provisioner.nodeDeployment.enabled) -}}
{{- include "ha-sidecar.selected" . -}}
{{- end -}}
{{- end -}}

{{/* "true" if the roles and policies must allow the controller .name. The next version of a driver may have another
sidecar, which an injected ha-sidecar then replaces although this release has not changed. */}}
{{- define "ha-sidecar.mayRun" -}}
{{- if not .root.Values.deployment.injected -}}
{{- include "ha-sidecar.runs" . -}}
{{- else if or (has .name (list "provisioner" "snapshotter")) (not .root.Values.provisioner.nodeDeployment.enabled) -}}
true
{{- end -}}
{{- end -}}

{{/* "true" if the roles and policies must allow CSIStorageCapacity objects, by the same rule. */}}
{{- define "ha-sidecar.mayPublishCapacity" -}}
{{- if or .Values.provisioner.capacity .Values.deployment.injected }}true{{ end -}}
{{- end -}}

{{/* The driver's socket, where its volume is mounted at /run/csi. */}}
{{- define "ha-sidecar.socket" -}}
/run/csi/{{ .Values.driver.socketName }}
{{- end -}}

{{/* The host directory of the driver's socket. */}}
{{- define "ha-sidecar.socketDir" -}}
{{- default (printf "/var/lib/kubelet/plugins/%s" (include "ha-sidecar.driverName" .)) .Values.provisioner.nodeDeployment.socketDir -}}
{{- end -}}

{{/* The value of --capacity-ownerref-level. */}}
{{- define "ha-sidecar.capacityOwnerLevel" -}}
{{- $level := .Values.provisioner.capacityOwnerLevel -}}
{{- if kindIs "invalid" $level -}}
{{- ternary 0 2 .Values.provisioner.nodeDeployment.enabled -}}
{{- else -}}
{{- int $level -}}
{{- end -}}
{{- end -}}

{{/* The Lease name for a lock name: sanitized as the upstream sidecars do, and lowercased. */}}
{{- define "ha-sidecar.leaseName" -}}
{{- $name := regexReplaceAll "[^a-z0-9-]" (lower .) "-" -}}
{{- if hasSuffix "-" $name -}}{{ $name }}X{{- else -}}{{ $name }}{{- end -}}
{{- end -}}

{{/* The ConfigMap with the last outages, which is named after the Lease. */}}
{{- define "ha-sidecar.historyName" -}}
{{- include "ha-sidecar.leaseName" (print "ha-sidecar-" (include "ha-sidecar.driverName" .)) }}-history
{{- end -}}

{{/* The ha-sidecar container. A parent chart includes it in its own controller pod or node
DaemonSet, passing its own ".". The parent sets deployment.create=false, and points
driver.socketVolume and driver.socketName at the driver's socket. */}}
{{- define "ha-sidecar.container" -}}
{{- $chart := dict "of" . -}}
{{- include "ha-sidecar.find" $chart -}}
{{- include "ha-sidecar.validate" $chart.self -}}
{{- include "ha-sidecar.containerOf" $chart.self -}}
{{- end -}}

{{/* A security context in which runAsUser: 0 implies runAsNonRoot: false. Otherwise the kubelet
would not start the container. */}}
{{- define "ha-sidecar.securityContext" -}}
{{- $context := deepCopy (. | default dict) -}}
{{- if and (hasKey $context "runAsUser") (not (kindIs "invalid" $context.runAsUser)) -}}
{{- if eq (int64 $context.runAsUser) 0 -}}
{{- $_ := set $context "runAsNonRoot" false -}}
{{- end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "ha-sidecar.containerOf" -}}
{{- $cluster := include "ha-sidecar.cluster" . -}}
{{- $image := include (ternary "ha-sidecar.clusterImage" "ha-sidecar.ownImageParts" (ne $cluster "")) . | fromYaml -}}
{{- /* A vendor's Service may select the driver's own port by the name http. */ -}}
{{- $port := ternary "ha-sidecar" "http" (hasKey . "fromParent") -}}
name: ha-sidecar
image: {{ include "ha-sidecar.image" (dict "image" $image "tag" .Chart.AppVersion "name" "sidecar.image") }}
imagePullPolicy: {{ $image.pullPolicy }}
args:
  {{- if $cluster }}
  {{- include "ha-sidecar.clusterArgs" . | nindent 2 }}
  {{- else }}
  {{- include "ha-sidecar.sidecarArgs" . | nindent 2 }}
  {{- end }}
  - --v={{ .Values.sidecar.verbosity }}
  {{- with .Values.sidecar.extraArgs }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
env:
  {{- if or $cluster .Values.provisioner.nodeDeployment.enabled }}
  - name: NODE_NAME
    valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
  {{- end }}
  - name: POD_NAMESPACE
    valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- if .Values.listenOnPodIP }}
  - name: POD_IP
    valueFrom: {fieldRef: {fieldPath: status.podIP}}
  {{- end }}
  {{- if hasKey . "fromParent" }}
  - {name: INJECTED_FOR_DRIVER, value: {{ quote .Values.driver.name }}}
  {{- end }}
  {{- with (.Template).BasePath | default "" | trimSuffix "/templates" | splitList "/charts/" | rest }}
  - {name: CHART_VALUES_KEY, value: {{ join "." . | quote }}}
  {{- end }}
  {{- with .Values.sidecar.env }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
ports:
  - {name: {{ $port }}, containerPort: {{ .Values.sidecar.httpPort }}}
livenessProbe:
  httpGet: {path: /livez, port: {{ $port }}}
readinessProbe:
  httpGet: {path: /readyz, port: {{ $port }}}
resources:
  {{- toYaml .Values.sidecar.resources | nindent 2 }}
securityContext:
  {{- if and (.fromParent).securityContext (kindIs "invalid" .Values.sidecar.runAsUser) }}
  {{- include "ha-sidecar.securityContext" .fromParent.securityContext | nindent 2 }}
  {{- else }}
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  readOnlyRootFilesystem: true
  {{- end }}
  {{- if not (kindIs "invalid" .Values.sidecar.runAsUser) }}
  {{- include "ha-sidecar.securityContext" (dict "runAsUser" (int64 .Values.sidecar.runAsUser)) | nindent 2 }}
  {{- end }}
{{- if not $cluster }}
volumeMounts:
  - {name: {{ .Values.driver.socketVolume }}, mountPath: /run/csi}
{{- else }}
{{- with include "ha-sidecar.clusterMounts" . | trim }}
volumeMounts:
  {{- . | nindent 2 }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The pull secrets of the pods that this chart runs beside a driver's own, as JSON: the user's, and the driver's. */}}
{{- define "ha-sidecar.pullSecrets" -}}
{{- concat (.Values.imagePullSecrets | default list) (.Values.deployment.imagePullSecrets | default list) | uniq | toJson -}}
{{- end -}}

{{- define "ha-sidecar.httpArg" -}}
--http-endpoint={{ if .Values.listenOnPodIP }}[$(POD_IP)]{{ end }}:{{ .Values.sidecar.httpPort }}
{{- end -}}

{{/* For a list of the context, a flag and its value: that argument, unless sidecar.extraArgs has the flag too.
ha-sidecar would report the two as a conflict. */}}
{{- define "ha-sidecar.unlessOverridden" -}}
{{- $extra := join " " (first .).Values.sidecar.extraArgs | replace "_" "-" -}}
{{- if not (regexMatch (printf "(^| )--?%s([= ]|$)" (index . 1)) $extra) }}
- --{{ index . 1 }}={{ last . }}
{{- end -}}
{{- end -}}

{{/* The flags beside a driver. */}}
{{- define "ha-sidecar.sidecarArgs" -}}
- --csi-address={{ include "ha-sidecar.socket" . }}
- --controllers={{ join "," .Values.sidecar.controllers }}
{{- /* A parent chart passes the settings of the upstream sidecars, to which our defaults must add nothing. */}}
{{- $hasDefaults := not (hasKey . "fromParent") }}
{{- if $hasDefaults }}
{{- include "ha-sidecar.unlessOverridden" (list . "timeout" .Values.sidecar.timeout) }}
{{- /* --timeout replaces the snapshotter's default, which is longer than the chart's. */}}
{{- if include "ha-sidecar.runs" (dict "root" . "name" "snapshotter") }}
{{- if lt (include "ha-sidecar.timeout" . | include "ha-sidecar.milliseconds" | int64) 60000 }}
- --snapshotter-timeout=1m
{{- end }}
{{- if kindIs "bool" (.Values.snapshotter).extraCreateMetadata }}
- --snapshotter-extra-create-metadata={{ .Values.snapshotter.extraCreateMetadata }}
{{- end }}
{{- end }}
{{- include "ha-sidecar.unlessOverridden" (list . "worker-threads" (int64 .Values.sidecar.workerThreads)) }}
- --provisioner-worker-threads={{ int64 .Values.provisioner.workerThreads }}
{{- include "ha-sidecar.unlessOverridden" (list . "extra-create-metadata" .Values.provisioner.extraCreateMetadata) }}
{{- end }}
{{- if .Values.provisioner.capacity }}
- --enable-capacity
- --capacity-ownerref-level={{ include "ha-sidecar.capacityOwnerLevel" . }}
{{- end }}
- {{ include "ha-sidecar.httpArg" . }}
{{- if .Values.provisioner.nodeDeployment.enabled }}
{{ include "ha-sidecar.nodeArgs" . }}
{{- else }}
{{- if $hasDefaults }}
- --strict-topology={{ .Values.provisioner.strictTopology }}
{{- end }}
{{ include "ha-sidecar.leaderArgs" . }}
{{- end }}
{{- end -}}

{{/* The flags for nodeDeployment, which has no leader election and no choice of topology. */}}
{{- define "ha-sidecar.nodeArgs" -}}
- --node-deployment
- --node-deployment-immediate-binding={{ .Values.provisioner.nodeDeployment.immediateBinding }}
- --node-deployment-base-delay={{ .Values.provisioner.nodeDeployment.baseDelay }}
- --node-deployment-max-delay={{ .Values.provisioner.nodeDeployment.maxDelay }}
{{- end -}}

{{/* The boolean flags of failover, each with its key under failover. */}}
{{- define "ha-sidecar.failoverSwitches" -}}
trust-node-deletion: trustNodeDeletion
override-pdb: overridePDB
override-eviction-webhooks: overrideEvictionWebhooks
{{- end -}}

{{/* The flags of failover, health and leader election. Some need a driver. A setting is passed even at its default,
because a node may run another version of the image, whose own default may be less safe. A blank value gets the safe one. */}}
{{- define "ha-sidecar.leaderArgs" -}}
{{- $driver := not (include "ha-sidecar.cluster" .) -}}
- --failover-mode={{ include "ha-sidecar.mode" . }}
- --failover-scope={{ .Values.failover.scope | default "all" }}
{{- range .Values.failover.fenceAddresses }}
- {{ printf "--fence-addresses=%s" . | quote }}
{{- end }}
{{- if $driver }}
- --fence={{ .Values.failover.fence }}
{{- with .Values.driver.addonsSocketName }}
- --csi-addons-address=/run/csi/{{ . }}
{{- end }}
{{- end }}
- --node-failure={{ .Values.failover.nodeFailure | default "notready" }}
- --trust-shutdown-taint={{ .Values.failover.trustShutdownTaint | default "auto" }}
{{- range $flag, $name := include "ha-sidecar.failoverSwitches" . | fromYaml }}
- --{{ $flag }}={{ get $.Values.failover $name | default false }}
{{- end }}
- --require-proof={{ ne (toString .Values.failover.requireProof) "false" }}
- --max-failing-nodes={{ include "ha-sidecar.intOrString" .Values.failover.maxFailingNodes }}
{{- with .Values.failover.maxSilentNodes }}
- --max-silent-nodes={{ include "ha-sidecar.intOrString" . }}
{{- end }}
- --reconnect-timeout={{ has (toJson .Values.failover.reconnectTimeout) (list "null" `""`) | ternary "60s" .Values.failover.reconnectTimeout }}
- --moves-per-minute={{ int64 .Values.failover.movesPerMinute }}
- --evict-deadline={{ .Values.failover.evictDeadline }}
- --evict-grace-max={{ .Values.failover.evictGraceMax }}
{{- if not (has (toJson .Values.failover.holdOff) (list "null" `""`)) }}
- --hold-off={{ .Values.failover.holdOff }}
{{- end }}
- --health-interval={{ .Values.health.interval }}
{{- if $driver }}
- --health-confirmations={{ int64 .Values.health.confirmations }}
- --legacy-abnormal={{ .Values.health.legacyAbnormal | default "report" }}
{{- end }}
- --health-confirm-after={{ .Values.health.confirmAfter }}
{{- include "ha-sidecar.unlessOverridden" (list . "leader-election-lease-duration" .Values.leaderElection.leaseDuration) }}
{{- include "ha-sidecar.unlessOverridden" (list . "leader-election-renew-deadline" .Values.leaderElection.renewDeadline) }}
{{- include "ha-sidecar.unlessOverridden" (list . "leader-election-retry-period" .Values.leaderElection.retryPeriod) }}
{{- end -}}
