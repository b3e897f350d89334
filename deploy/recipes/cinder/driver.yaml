# Values for the chart openstack-cinder-csi, rendered with its version 2.36.0. See docs/sidecar/recipes.md.
# The chart's node plugin already tolerates all taints.
csi:
  attacher:
    image: {repository: registry.example.com/ha-sidecar, tag: 0.2.0}
    # The chart takes these as text. Helm warns that its default is a table, and uses the text.
    extraArgs: |
      - --controllers=*,-provisioner
      # Before you enforce, remove rbac.finishMoves from ha-sidecar.yaml and upgrade that release.
      - --failover-mode=observe
      # kubectl ha-sidecar status needs this. No other container of the pod may use the port.
      - --http-endpoint=:8090
    resources:
      requests: {cpu: 10m, memory: 96Mi}
  plugin:
    controllerPlugin:
      replicas: 2
      # root owns the driver's socket.
      podSecurityContext: {runAsUser: 0}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: openstack-cinder-csi, component: controllerplugin}
