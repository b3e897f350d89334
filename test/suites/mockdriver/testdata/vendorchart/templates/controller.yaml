apiVersion: apps/v1
kind: Deployment
metadata:
  name: mock-controller
  namespace: {{ .Release.Namespace }}
spec:
  replicas: 1
  selector:
    matchLabels: {app: mock-controller}
  template:
    metadata:
      labels: {app: mock-controller}
    spec:
      serviceAccountName: mock-controller
      containers:
        - name: mock
          image: {{ .Values.image }}
          args:
            - --endpoint=unix:///csi/csi.sock
            - --forward-to=unix:///storage/socket
          volumeMounts:
            - {name: socket-dir, mountPath: /csi}
            - {name: storage, mountPath: /storage}
        - name: csi-provisioner
          image: registry.example.com/csi-provisioner:v6.4.1
          args:
            - --csi-address=$(ADDRESS)
            - --leader-election
            - --timeout=60s
            # The pods of virtual nodes share the machine's ports.
            - --http-endpoint=$(POD_IP):{{ .Values.httpPort }}
            - --v=2
          env:
            - {name: ADDRESS, value: /csi/csi.sock}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          ports:
            - name: metrics
              containerPort: {{ .Values.httpPort }}
          volumeMounts:
            - {name: socket-dir, mountPath: /csi}
        - name: csi-attacher
          image: registry.example.com/csi-attacher:v4.13.1
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout=120s
            - --v=2
          volumeMounts:
            - {name: socket-dir, mountPath: /csi}
      volumes:
        - name: socket-dir
          emptyDir: {}
        - name: storage
          hostPath:
            path: /var/lib/kubelet/plugins/{{ .Values.name }}
            type: DirectoryOrCreate
