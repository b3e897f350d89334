# The values that deploy/kubernetes/ha-sidecar.yaml is rendered with.
driver:
  name: csi.example.com
  image:
    repository: csi-example-driver
    tag: v1.0.0
image: registry.example.com/ha-sidecar
rbac:
  # The rendered roles then stay right when you change --failover-mode in the manifest.
  finishMoves: true
