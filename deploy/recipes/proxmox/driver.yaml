# Values for the chart proxmox-csi-plugin, rendered with its version 0.5.9. See docs/sidecar/recipes.md.
# The chart already spreads its replicas over nodes, and runs all containers as one user.
replicaCount: 2
# The chart appends -controller.
serviceAccount: {name: proxmox-csi-plugin}
controller:
  attacher:
    image: {repository: registry.example.com/ha-sidecar, tag: 0.2.0}
    args:
      - --default-fstype=ext4
      - --controllers=*,-provisioner
      # Before you enforce, remove rbac.finishMoves from ha-sidecar.yaml and upgrade that release.
      - --failover-mode=observe
      # kubectl ha-sidecar status needs this. No other container of the pod may use the port.
      - --http-endpoint=:8090
    resources:
      requests: {cpu: 10m, memory: 96Mi}
node:
  # This list replaces the chart's, so it repeats the chart's three entries.
  tolerations:
    - {key: karpenter.sh/disrupted, operator: Exists, effect: NoSchedule}
    - {key: node.kubernetes.io/unschedulable, operator: Exists, effect: NoSchedule}
    - {key: node.kubernetes.io/disk-pressure, operator: Exists, effect: NoSchedule}
    - {key: fenced.ha-sidecar.io/csi.proxmox.sinextra.dev, operator: Exists, effect: NoSchedule}
