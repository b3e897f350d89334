# The values that deploy/kubernetes/ha-sidecar-cluster.yaml is rendered with: failover for all drivers.
image: registry.example.com/ha-sidecar
rbac:
  # The rendered roles then stay right when you change --failover-mode in the manifest.
  finishMoves: true
