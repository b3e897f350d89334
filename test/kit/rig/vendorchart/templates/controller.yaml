apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }}-controller, namespace: kube-system}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {app: {{ .Release.Name }}-controller}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}-controller}
      # The hostPath stands for an array on the network, which the replicas share.
      annotations: {ha-sidecar.io/allow-unsafe-volumes: "true"}
    spec:
      serviceAccountName: {{ .Release.Name }}
      {{- with .Values.node }}
      nodeSelector: {kubernetes.io/hostname: {{ . }}}
      {{- end }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: {{ .Release.Name }}-controller}
      containers:
        - name: driver
          image: localhost/simdriver:dev
          args:
            - controller
            - --name={{ .Values.name }}
            - --endpoint=unix:///run/csi/socket
            - --state-dir=/storage
            - --health=none
            - --lax
            {{- if not .Values.lax }}
            # With this, an unpublish takes no access away. Nothing here calls the network fence.
            - --network-fence
            {{- end }}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
            - {name: storage, mountPath: /storage}
        {{- range ternary (list "csi-provisioner" "csi-attacher") (list "csi-provisioner") .Values.attachRequired }}
        - name: {{ . }}
          image: localhost/{{ . }}:dev
          args:
            - --csi-address=/run/csi/socket
            - --leader-election
            {{- if eq . "csi-attacher" }}
            {{- range $.Values.attacherArgs }}
            - {{ quote . }}
            {{- end }}
            {{- end }}
          {{- if and (eq . "csi-attacher") $.Values.attacherEnv }}
          env:
            {{- range $.Values.attacherEnv }}
            {{- $variable := splitn "=" 2 . }}
            - {name: {{ $variable._0 }}, value: {{ quote $variable._1 }}}
            {{- end }}
          {{- end }}
          volumeMounts:
            - {name: socket, mountPath: /run/csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {name: storage, hostPath: {path: {{ .Values.stateDir }}, type: Directory}}
