{{/* The pods of the driver's account that are Ready on Linux, as JSON. helm template finds none. */}}
{{- define "ha-sidecar.readyPodsOfDriver" -}}
{{- $account := include "ha-sidecar.serviceAccountName" . -}}
{{- $ready := list -}}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items -}}
{{- $isWindows := has "windows" (list (dig "nodeSelector" "kubernetes.io/os" "" $pod.spec) (dig "os" "name" "" $pod.spec)) -}}
{{- if and (eq (toString $pod.spec.serviceAccountName) $account) (not $isWindows) (not $pod.metadata.deletionTimestamp) -}}
{{- range ($pod.status).conditions -}}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = append $ready (pick $pod.spec "nodeName" "nodeSelector" "tolerations" "imagePullSecrets") }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $ready -}}
{{- end -}}

{{/* The nodeSelector, tolerations and imagePullSecrets of a Ready pod of the driver, as JSON. Without such a pod, they
come from the values, with the tolerations that most drivers have. */}}
{{- define "ha-sidecar.driverPlacement" -}}
{{- $usual := list (dict "key" "node-role.kubernetes.io/control-plane" "operator" "Exists") (dict "key" "CriticalAddonsOnly" "operator" "Exists") -}}
{{- $ofValues := dict "nodeSelector" .Values.nodeSelector "tolerations" (concat (.Values.tolerations | default list) $usual) -}}
{{- $pod := include "ha-sidecar.readyPodsOfDriver" . | fromJsonArray | first | default $ofValues -}}
{{- $selector := merge dict ($pod.nodeSelector | default dict) (dict "kubernetes.io/os" "linux") -}}
{{- dict "nodeSelector" $selector "tolerations" ($pod.tolerations | default list) "imagePullSecrets" ($pod.imagePullSecrets | default list) | toJson -}}
{{- end -}}

{{/* The driver's tolerations without those that admit a dead node, as JSON. A node stays Ready for about 50 s after it
has died. Kubernetes then evicts the test's pod at once, and its replacement gets another node. */}}
{{- define "ha-sidecar.imageTestTolerations" -}}
{{- $notReady := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" -}}
{{- $ofDeadNode := concat $notReady (list "node.kubernetes.io/out-of-service" "node.cloudprovider.kubernetes.io/shutdown") -}}

{{- /* These come first, because Kubernetes uses the first toleration that matches. */ -}}
{{- $tolerations := list -}}
{{- range $notReady -}}
{{- $tolerations = append $tolerations (dict "key" . "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 0) -}}
{{- end -}}

{{- range $toleration := (include "ha-sidecar.driverPlacement" . | fromJson).tolerations -}}
{{- $candidates := list $toleration -}}
{{- /* A toleration without a key admits every node. The taints that the driver needs to tolerate take its place. */ -}}
{{- if not $toleration.key -}}
{{- $nodes := include "ha-sidecar.nodesOfDriver" $ | fromJsonArray -}}
{{- if $nodes }}{{ $candidates = list }}{{ end -}}
{{- range $nodes -}}
{{- range .taints }}{{ $candidates = append $candidates (dict "key" .key "operator" "Exists" "effect" .effect) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- range $candidates }}{{ if not (has .key $ofDeadNode) }}{{ $tolerations = append $tolerations . }}{{ end }}{{ end -}}
{{- end -}}
{{- uniq $tolerations | toJson -}}
{{- end -}}

{{/* The specs of up to 10 Nodes with a Ready pod of the driver, as JSON. There are none without rbac.create, because
Helm fails if its user may not read a Node. A user who may create our roles has that right. */}}
{{- define "ha-sidecar.nodesOfDriver" -}}
{{- $specs := list -}}
{{- if .Values.rbac.create -}}
{{- range include "ha-sidecar.readyPodsOfDriver" . | fromJsonArray | chunk 10 | first -}}
{{- with lookup "v1" "Node" "" .nodeName }}{{ $specs = append $specs (.spec | default dict) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toJson $specs -}}
{{- end -}}

{{/* "true" if a container already runs .image with all of .args. That leaves nothing to test, and the release must
then go through: it may bring the roles that this container waits for. */}}
{{- define "ha-sidecar.imageRuns" -}}
{{- $runs := false -}}
{{- range $pod := (lookup "v1" "Pod" .namespace "").items -}}
{{- range $container := $pod.spec.containers -}}
{{- if eq $container.image $.image -}}
{{- $missing := $.args -}}
{{- range $container.args }}{{ $missing = without $missing . }}{{ end -}}
{{- range ($pod.status).containerStatuses -}}
{{- if and (eq .name $container.name) (hasKey (.state | default dict) "running") (not $missing) $.args }}{{ $runs = true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $runs }}true{{ end -}}
{{- end -}}
