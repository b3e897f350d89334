apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.name }}
spec:
  attachRequired: true
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: sim-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {app: sim-node}
  updateStrategy:
    rollingUpdate: {maxUnavailable: 100%}
  template:
    metadata:
      labels: {app: sim-node}
    # It tolerates no taint, so enforce has to change it. It needs no registrar.
    spec:
      containers:
        - name: driver
          image: {{ include "sim.image" . }}
          args:
            - node
            - --name={{ .Values.name }}
            - --endpoint=unix:///csi/socket
            - --node-id=$(NODE_NAME)
            - --state-dir=/storage
            - --array=/array
            - --health=none
            {{- if .Values.node.kubelet }}
            - --registration-dir=/registration
            - --kubelet-endpoint=/var/lib/kubelet/plugins/{{ .Values.name }}/socket
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          # The default is below /dev, which is the node's.
          terminationMessagePath: /termination-log
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: registration, mountPath: /registration}
            - {name: storage, mountPath: /storage}
            - {name: array, mountPath: /array}
            {{- if .Values.node.kubelet }}
            - {name: dev, mountPath: /dev}
            {{- end }}
      volumes:
        - name: socket
          hostPath: {path: /var/lib/kubelet/plugins/{{ .Values.name }}, type: DirectoryOrCreate}
        - name: kubelet
          hostPath: {path: /var/lib/kubelet, type: Directory}
        - name: registration
          hostPath: {path: /var/lib/kubelet/plugins_registry, type: DirectoryOrCreate}
        - name: storage
          hostPath: {path: {{ .Values.stateDir }}, type: Directory}
        - name: array
          hostPath: {path: {{ .Values.node.arrayDir }}, type: Directory}
        {{- if .Values.node.kubelet }}
        - name: dev
          hostPath: {path: /dev, type: Directory}
        {{- end }}
