{{- $ha := index .Values "ha-sidecar" -}}
{{- $kubeletDir := clean $ha.nodeMonitor.kubeletDir -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $ha.nodeMonitor.serviceAccountName }}
  namespace: {{ .Release.Namespace }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Chart.Name }}, app.kubernetes.io/instance: {{ .Release.Name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ .Chart.Name }}, app.kubernetes.io/instance: {{ .Release.Name }}}
    spec:
      serviceAccountName: {{ $ha.nodeMonitor.serviceAccountName }}
      # The node monitor checks whether any process still has a fenced volume.
      hostPID: true
      # A node that is held still has to unmount volumes.
      tolerations:
        - {key: fenced.ha-sidecar.io/{{ $ha.driver.name }}, operator: Exists, effect: NoSchedule}
      # A kubelet also needs node-driver-registrar here. A virtual node has the socket as a flag.
      containers:
        - name: driver
          image: {{ $ha.driver.image.repository }}:{{ $ha.driver.image.tag }}
          args: [node, "--endpoint=unix:///run/csi/socket", "--node-id=$(NODE_NAME)", --state-dir=/storage, --health=none]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
            - {name: kubelet, mountPath: {{ $kubeletDir }}, mountPropagation: Bidirectional}
            {{- with $ha.driver.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        -
          {{- include "ha-sidecar.nodeMonitorContainer" . | nindent 10 }}
      volumes:
        - name: socket
          hostPath: {path: {{ $kubeletDir }}/plugins/{{ $ha.driver.name }}, type: DirectoryOrCreate}
        - name: kubelet
          hostPath: {path: {{ $kubeletDir }}, type: Directory}
        {{- with $ha.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- include "ha-sidecar.nodeMonitorVolumes" . | nindent 8 }}
