apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ .Release.Namespace }}
spec:
  replicas: {{ .Values.controller.replicas }}
  selector:
    matchLabels: {app: {{ .Release.Name }}-controller}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}-controller}
    spec:
      serviceAccountName: {{ include "example.account" . }}
      containers:
        - name: driver
          image: {{ .Values.driver.image }}
          args:
            - controller
            - --name={{ .Values.driver.name }}
            - --endpoint=unix:///csi/csi.sock
            - --state-dir=/storage
          volumeMounts:
            - {name: socket-dir, mountPath: /csi}
            - {name: storage, mountPath: /storage}
        {{- if .Values.haSidecar.enabled }}
        {{- include "ha-sidecar.sidecar" (dict "root" . "driver" .Values.driver.name "account" (include "example.account" .)
              "socket" "socket-dir/csi.sock" "securityContext" (dict "runAsUser" 0) "kubeletDir" .Values.kubeletDir
              "args" (list "--controllers=provisioner,attacher,health,failover"
                (print "--provisioner-timeout=" .Values.provisioner.timeout)
                (print "--attacher-timeout=" .Values.attacher.timeout))) | nindent 8 }}
        {{- else }}
        - name: csi-provisioner
          image: {{ .Values.provisioner.image }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout={{ .Values.provisioner.timeout }}
          volumeMounts:
            - {name: socket-dir, mountPath: /csi}
        - name: csi-attacher
          image: {{ .Values.attacher.image }}
          args:
            - --csi-address=/csi/csi.sock
            - --leader-election
            - --timeout={{ .Values.attacher.timeout }}
          volumeMounts:
            - {name: socket-dir, mountPath: /csi}
        {{- end }}
      volumes:
        - name: socket-dir
          emptyDir: {}
        - name: storage
          hostPath: {path: {{ .Values.driver.storageDir }}, type: DirectoryOrCreate}
{{- include "ha-sidecar.objects" . }}
