{{/* "true" if the node monitor runs: by default wherever pods can move. It finds failed volumes, and reports the addresses
that a network fence must block. A release that has only roles may name no image, and then cannot run it. */}}
{{- define "ha-sidecar.nodeMonitorEnabled" -}}
{{- if kindIs "invalid" (.Values.nodeMonitor).enabled -}}
{{- if and (include "ha-sidecar.hasImage" .) (include "ha-sidecar.movesPods" .) }}true{{ end -}}
{{- else if .Values.nodeMonitor.enabled -}}
true
{{- end -}}
{{- end -}}

{{/* "true" if failover is on, and the controllers that it needs run. */}}
{{- define "ha-sidecar.movesPods" -}}
{{- if and (ne (include "ha-sidecar.mode" .) "off") (include "ha-sidecar.runs" (dict "root" . "name" "failover")) -}}
{{- or (include "ha-sidecar.cluster" .) (include "ha-sidecar.runs" (dict "root" . "name" "attacher")) -}}
{{- end -}}
{{- end -}}

{{/* The start of the monitors' label app.kubernetes.io/name. One release may have the charts of several drivers. */}}
{{- define "ha-sidecar.nodeMonitorApp" -}}
{{- if hasKey . "fromParent" }}{{ trunc 50 .Values.fullnameOverride }}{{ else }}{{ .Chart.Name }}{{ end -}}
{{- end -}}

{{/* The ServiceAccount of the pods that have the node monitor. */}}
{{- define "ha-sidecar.nodeMonitorAccount" -}}
{{- default (printf "%s-node-monitor" (include "ha-sidecar.fullname" .)) .Values.nodeMonitor.serviceAccountName -}}
{{- end -}}

{{/* The node monitor container, for the DaemonSet of the driver's node plugin. A parent chart
includes it with its own ".", runs the pods as nodeMonitor.serviceAccountName, and adds
"ha-sidecar.nodeMonitorVolumes". */}}
{{- define "ha-sidecar.nodeMonitorContainer" -}}
{{- $chart := dict "of" . -}}
{{- include "ha-sidecar.find" $chart -}}
{{- if or (not (include "ha-sidecar.nodeMonitorEnabled" $chart.self)) $chart.self.Values.nodeMonitor.createDaemonSet -}}
{{- fail "ha-sidecar.nodeMonitorContainer needs nodeMonitor.enabled=true for its roles, and nodeMonitor.createDaemonSet=false so that a node has one monitor" -}}
{{- end -}}
{{- include "ha-sidecar.validate" $chart.self -}}
{{- include "ha-sidecar.nodeMonitorContainerOf" $chart.self -}}
{{- end -}}

{{- define "ha-sidecar.nodeMonitorContainerOf" -}}
{{- $monitor := .Values.nodeMonitor -}}
name: ha-sidecar-node-monitor
image: {{ include "ha-sidecar.ownImage" . }}
imagePullPolicy: {{ .Values.sidecar.image.pullPolicy }}
args:
  - node-monitor
  {{- if include "ha-sidecar.cluster" . }}
  - --all-drivers
  {{- else }}
  - --driver-name={{ include "ha-sidecar.driverName" . }}
  {{- end }}
  - --kubelet-dir={{ clean $monitor.kubeletDir }}
  {{- with $monitor.driverSocket }}
  - --csi-address={{ . }}
  {{- end }}
  - --interval={{ $monitor.interval }}
  - --timeout={{ $monitor.timeout }}
  - --write-probe={{ $monitor.writeProbe }}
  - --http-endpoint={{ if .Values.listenOnPodIP }}[$(POD_IP)]{{ end }}:{{ $monitor.httpPort }}
  - --v={{ .Values.sidecar.verbosity }}
env:
  - name: NODE_NAME
    valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
  # The report names the pod, so that ha-sidecar notices when this container is not ready.
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: POD_NAMESPACE
    valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
  # The pod's own directory proves that --kubelet-dir is the kubelet's.
  - name: POD_UID
    valueFrom: {fieldRef: {fieldPath: metadata.uid}}
  {{- if .Values.listenOnPodIP }}
  - name: POD_IP
    valueFrom: {fieldRef: {fieldPath: status.podIP}}
  {{- end }}
ports:
  - {name: node-monitor, containerPort: {{ $monitor.httpPort }}}
readinessProbe:
  httpGet: {path: /readyz, port: node-monitor}
livenessProbe:
  httpGet: {path: /healthz, port: node-monitor}
  periodSeconds: 20
  failureThreshold: 3
resources:
  {{- toYaml $monitor.resources | nindent 2 }}
securityContext:
  # The kubelet's directory belongs to root.
  runAsUser: 0
  runAsNonRoot: false
  readOnlyRootFilesystem: true
  {{- if $monitor.readDevices }}
  # Only a privileged container can open block devices.
  privileged: true
  {{- else }}
  allowPrivilegeEscalation: false
  # An aborted ext4 journal shows only to a process that may write to the volume.
  capabilities: {drop: [ALL], add: [DAC_OVERRIDE]}
  {{- if include "ha-sidecar.openshift" . }}
  # SELinux keeps an ordinary container out of the kubelet's directory.
  seLinuxOptions: {type: spc_t}
  {{- end }}
  {{- end }}
# The default is below /dev, where no file can be created.
terminationMessagePath: /termination-log
volumeMounts:
  # Same path as on the host. The propagation makes later mounts visible.
  - {name: ha-sidecar-kubelet, mountPath: {{ clean $monitor.kubeletDir }}, mountPropagation: HostToContainer}
  {{- if $monitor.readDevices }}
  - {name: ha-sidecar-dev, mountPath: /dev, readOnly: true}
  # A privileged container would get a writable one.
  - {name: ha-sidecar-sys, mountPath: /sys, readOnly: true}
  {{- end }}
{{- end -}}

{{/* The volumes that the container of the node monitor mounts. */}}
{{- define "ha-sidecar.nodeMonitorVolumes" -}}
{{- $chart := dict "of" . -}}
{{- include "ha-sidecar.find" $chart -}}
{{- $monitor := $chart.self.Values.nodeMonitor -}}
- name: ha-sidecar-kubelet
  hostPath: {path: {{ clean $monitor.kubeletDir }}, type: Directory}
{{- if $monitor.readDevices }}
- name: ha-sidecar-dev
  hostPath: {path: /dev, type: Directory}
- name: ha-sidecar-sys
  hostPath: {path: /sys, type: Directory}
{{- end }}
{{- end -}}

{{- define "ha-sidecar.nodeMonitorDefaultAffinity" -}}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      - matchExpressions:
          - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
          - {key: type, operator: NotIn, values: [virtual-kubelet]}
{{- end -}}

{{/* nodeMonitor.affinity. A node needs to match only one term, so each term gets the default's expressions. */}}
{{- define "ha-sidecar.nodeMonitorAffinity" -}}
{{- $default := include "ha-sidecar.nodeMonitorDefaultAffinity" . -}}
{{- with .Values.nodeMonitor.affinity -}}
{{- $affinity := deepCopy . -}}
{{- $own := first (fromYaml $default).nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms -}}
{{- range (($affinity.nodeAffinity).requiredDuringSchedulingIgnoredDuringExecution).nodeSelectorTerms -}}
{{- if or .matchExpressions .matchFields -}}
{{- $_ := set . "matchExpressions" (concat (.matchExpressions | default list) $own.matchExpressions) -}}
{{- end -}}
{{- end -}}
{{- merge $affinity (fromYaml $default) | toYaml -}}
{{- else -}}
{{- $default -}}
{{- end -}}
{{- end -}}
