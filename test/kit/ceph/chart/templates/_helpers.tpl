{{/* All containers share one /usr, so no node has to unpack an image of Ceph. */}}
{{- define "usr" -}}
{name: usr, hostPath: {path: {{ .Values.root }}/usr, type: Directory}}
{{- end }}

{{/* The fields of every container. The argument lists its further mounts. */}}
{{- define "container" -}}
image: localhost/busybox:dev
env:
  - {name: PATH, value: "/usr/local/bin:/usr/sbin:/usr/bin"}
  - {name: CEPH_CONF, value: /usr/local/ceph.conf}
  - {name: CEPH_USE_RANDOM_NONCE, value: "true"}
  - {name: FUSE_LIBRARY_PATH, value: libfuse.so.2}
  - {name: MONITORS, value: "v2:10.78.1.200:3300,v2:10.78.2.200:3300,v2:10.78.3.200:3300"}
  - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
volumeMounts:
  - {name: usr, mountPath: /usr, readOnly: true}
  {{- range . }}
  - {{ . }}
  {{- end }}
{{- end }}

{{/* An affinity that keeps the pods of an app on different nodes. */}}
{{- define "apart" -}}
{podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: {{ . }}}}}]}}
{{- end }}
