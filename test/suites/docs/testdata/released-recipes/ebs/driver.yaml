# Values for the chart aws-ebs-csi-driver, rendered with its version 2.64.0. See docs/sidecar/recipes.md.
# The chart already has two replicas, one user for all containers, and a node plugin that tolerates all taints.
sidecars:
  attacher:
    # The chart puts image.containerRegistry, if you set that, in front of the repository.
    image: {repository: registry.example.com/ha-sidecar, tag: 0.2.0}
    additionalArgs:
      - --controllers=*,-provisioner
      # Before you enforce, remove rbac.finishMoves from ha-sidecar.yaml and upgrade that release.
      - --failover-mode=observe
      # kubectl ha-sidecar status needs this. No other container of the pod may use the port.
      - --http-endpoint=:3303
    # Replaces the chart's limit of 256Mi, which is too low for a large cluster.
    resources:
      requests: {cpu: 10m, memory: 96Mi}
