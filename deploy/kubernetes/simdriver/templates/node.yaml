{{- $ha := index .Values "ha-sidecar" -}}
{{- $kubeletDir := clean $ha.nodeMonitor.kubeletDir -}}
{{- $withMonitor := and $ha.nodeMonitor.enabled (not $ha.nodeMonitor.createDaemonSet) -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: simdriver-node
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
      serviceAccountName: simdriver-node
      {{- if $withMonitor }}
      # The node monitor checks whether any process still has a fenced volume.
      hostPID: true
      {{- end }}
      # A node that is held still has to unmount volumes.
      tolerations:
        - {key: fenced.ha-sidecar.io/{{ $ha.driver.name }}, operator: Exists, effect: NoSchedule}
      # Most drivers need node-driver-registrar here. This one registers itself.
      containers:
        - name: driver
          image: {{ $ha.driver.image.repository }}:{{ $ha.driver.image.tag }}
          args:
            - node
            - --endpoint=unix:///run/csi/socket
            - --node-id=$(NODE_NAME)
            - --node-ip=$(NODE_IP)
            - --state-dir=/storage
            {{- if .Values.node.kubelet }}
            - --array=/array
            - --registration-dir={{ $kubeletDir }}/plugins_registry
            - --kubelet-endpoint={{ $kubeletDir }}/plugins/{{ $ha.driver.name }}/socket
            {{- end }}
            {{- with .Values.node.args }}{{ toYaml . | nindent 12 }}{{ end }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: NODE_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
          # The default is below /dev, which is the node's.
          terminationMessagePath: /termination-log
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
            - {name: kubelet, mountPath: {{ $kubeletDir }}, mountPropagation: Bidirectional}
            {{- if .Values.node.kubelet }}
            - {name: array, mountPath: /array}
            - {name: dev, mountPath: /dev}
            {{- end }}
            {{- with $ha.driver.volumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- if $withMonitor }}
        -
          {{- include "ha-sidecar.nodeMonitorContainer" . | nindent 10 }}
        {{- end }}
      volumes:
        - name: socket
          hostPath: {path: {{ $kubeletDir }}/plugins/{{ $ha.driver.name }}, type: DirectoryOrCreate}
        - name: kubelet
          hostPath: {path: {{ $kubeletDir }}, type: Directory}
        {{- if .Values.node.kubelet }}
        - name: array
          hostPath: {path: /var/lib/simdriver-array, type: Directory}
        - name: dev
          hostPath: {path: /dev, type: Directory}
        {{- end }}
        {{- with $ha.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- if $withMonitor }}{{ include "ha-sidecar.nodeMonitorVolumes" . | nindent 8 }}{{ end }}
