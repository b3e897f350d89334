# Values for ha-sidecar's chart, in the driver's namespace: the roles and the node monitor.
# The container itself is in driver.yaml. See docs/sidecar/recipes.md.
deployment: {create: false}
serviceAccount: {create: false, name: ebs-csi-controller-sa}
driver: {name: ebs.csi.aws.com}
sidecar:
  image: {repository: registry.example.com/ha-sidecar, tag: 0.2.0}
  controllers: ["*", -provisioner]
  # As in driver.yaml, for monitoring.podMonitor.
  httpPort: 3303
rbac:
  # No right to delete pods. Remove this line, and upgrade, before you enforce in driver.yaml.
  finishMoves: false
