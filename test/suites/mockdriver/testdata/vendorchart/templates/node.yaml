apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.name }}
spec:
  attachRequired: true
---
# This pod has the volumes in its memory, so they outlive the controller's pods. Virtual nodes need no registrar.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: mock-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {app: mock-node}
  template:
    metadata:
      labels: {app: mock-node}
    spec:
      tolerations:
        - operator: Exists
      containers:
        - name: mock
          image: {{ .Values.image }}
          args:
            - --name={{ .Values.name }}
            - --endpoint=unix:///csi/socket
          securityContext: {privileged: true}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
      volumes:
        - name: plugin
          hostPath:
            path: /var/lib/kubelet/plugins/{{ .Values.name }}
            type: DirectoryOrCreate
        - name: kubelet
          hostPath: {path: /var/lib/kubelet}
