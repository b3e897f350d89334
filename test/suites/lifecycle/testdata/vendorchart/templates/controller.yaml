apiVersion: apps/v1
kind: {{ .Values.controller.kind }}
metadata:
  name: sim-controller
  namespace: {{ .Release.Namespace }}
spec:
  replicas: {{ .Values.controller.replicas }}
  {{- if eq .Values.controller.kind "StatefulSet" }}
  serviceName: sim-controller
  {{- end }}
  selector:
    matchLabels: {app: sim-controller}
  template:
    metadata:
      labels:
        app: sim-controller
        {{- with .Values.controller.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: sim-controller
      containers:
        - name: driver
          image: {{ include "sim.image" . }}
          args:
            - controller
            - --name={{ .Values.name }}
            - --endpoint=unix:///csi/csi.sock
            - --state-dir=/storage
            - --health=none
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: storage, mountPath: /storage}
        - name: csi-provisioner
          image: localhost/csi-provisioner:{{ .Values.tag | default "v6.4.1" }}
          args:
            {{- include "sim.sidecarArgs" . | nindent 12 }}
            # The pods of virtual nodes share the machine's ports.
            - --http-endpoint=$(POD_IP):{{ .Values.controller.httpPort }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          ports:
            - name: metrics
              containerPort: {{ .Values.controller.httpPort }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        - name: csi-attacher
          image: localhost/csi-attacher:{{ .Values.tag | default "v4.13.1" }}
          args:
            {{- include "sim.sidecarArgs" . | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- if .Values.resizer.enabled }}
        - name: csi-resizer
          image: localhost/csi-resizer:{{ .Values.tag | default "v2.3.1" }}
          args:
            {{- include "sim.sidecarArgs" . | nindent 12 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - name: socket
          emptyDir: {}
        - name: storage
          hostPath: {path: {{ .Values.stateDir }}, type: Directory}
