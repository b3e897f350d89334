# Values for the chart democratic-csi, rendered with its version 0.15.1. See docs/sidecar/recipes.md.
# Keep your driver's name, and put it into the toleration and into ha-sidecar.yaml.
csiDriver: {name: org.democratic-csi.iscsi}
controller:
  replicaCount: 2
  # The chart cannot set the attacher's user, so ha-sidecar is a container of its own.
  externalAttacher: {enabled: false}
  extraContainers:
    - name: ha-sidecar
      image: registry.example.com/ha-sidecar:0.2.0
      args:
        - --csi-address=/csi-data/csi.sock
        - --controllers=*,-provisioner
        # Before you enforce, remove rbac.finishMoves from ha-sidecar.yaml and upgrade that release.
        - --failover-mode=observe
        # kubectl ha-sidecar status needs this. No other container of the pod may use the port.
        - --http-endpoint=:8090
      livenessProbe:
        httpGet: {path: /livez, port: 8090}
      readinessProbe:
        httpGet: {path: /readyz, port: 8090}
      resources:
        requests: {cpu: 10m, memory: 96Mi}
      securityContext:
        # root owns the driver's socket.
        runAsUser: 0
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        readOnlyRootFilesystem: true
      volumeMounts:
        - {name: socket-dir, mountPath: /csi-data}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {app.kubernetes.io/name: democratic-csi, app.kubernetes.io/csi-role: controller}
node:
  tolerations:
    - {key: fenced.ha-sidecar.io/org.democratic-csi.iscsi, operator: Exists, effect: NoSchedule}
