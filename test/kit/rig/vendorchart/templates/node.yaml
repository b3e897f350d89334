apiVersion: apps/v1
kind: DaemonSet
metadata: {name: {{ .Release.Name }}-node, namespace: kube-system}
spec:
  selector:
    matchLabels: {app: {{ .Release.Name }}-node}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}-node}
    # It tolerates none of ha-sidecar's taints, so a node has to be released without its driver.
    spec:
      containers:
        - name: driver
          image: localhost/simdriver:dev
          args:
            - node
            - --name={{ .Values.name }}
            - --endpoint=unix:///run/csi/socket
            - --node-id=$(NODE_NAME)
            - --state-dir=/storage
            - --health=none
            - --registration-dir=/registration
            - --kubelet-endpoint={{ .Values.kubeletDir }}/plugins/{{ .Values.name }}/socket
            {{- if .Values.attachRequired }}
            - --array=/array
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          # The default is below /dev, which is the node's.
          terminationMessagePath: /termination-log
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
            - {name: registry, mountPath: /registration}
            - {name: kubelet, mountPath: {{ .Values.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: storage, mountPath: /storage}
            - {name: array, mountPath: /array}
            - {name: dev, mountPath: /dev}
      volumes:
        - {name: socket, hostPath: {path: {{ .Values.kubeletDir }}/plugins/{{ .Values.name }}, type: DirectoryOrCreate}}
        - {name: registry, hostPath: {path: {{ .Values.kubeletDir }}/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: {{ .Values.kubeletDir }}, type: Directory}}
        - {name: storage, hostPath: {path: {{ .Values.stateDir }}, type: Directory}}
        - {name: array, hostPath: {path: /var/lib/simdriver-array, type: Directory}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
