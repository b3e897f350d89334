{{- $pluginDir := printf "%s/plugins/%s" .Values.kubeletDir .Values.driver.name -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace }}
spec:
  selector:
    matchLabels: {app: {{ .Release.Name }}-node}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}-node}
    spec:
      automountServiceAccountToken: false
      # A node has to unmount volumes whatever its taints, including ha-sidecar's hold.
      tolerations:
        - operator: Exists
      # Most drivers need node-driver-registrar here. This one registers itself.
      containers:
        - name: driver
          image: {{ .Values.driver.image }}
          args:
            - node
            - --name={{ .Values.driver.name }}
            - --endpoint=unix:///csi/socket
            - --node-id=$(NODE_NAME)
            - --state-dir=/storage
            - --registration-dir=/registration
            - --kubelet-endpoint={{ $pluginDir }}/socket
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: plugin-dir, mountPath: /csi}
            - {name: registration-dir, mountPath: /registration}
            - {name: kubelet-dir, mountPath: {{ .Values.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: storage, mountPath: /storage}
      volumes:
        - name: plugin-dir
          hostPath: {path: {{ $pluginDir }}, type: DirectoryOrCreate}
        - name: registration-dir
          hostPath: {path: {{ .Values.kubeletDir }}/plugins_registry, type: DirectoryOrCreate}
        - name: kubelet-dir
          hostPath: {path: {{ .Values.kubeletDir }}, type: Directory}
        - name: storage
          hostPath: {path: {{ .Values.driver.storageDir }}, type: DirectoryOrCreate}
