# Values for ha-sidecar's chart, in the driver's namespace: the roles and the node monitor.
# The container itself is in driver.yaml. See docs/sidecar/recipes.md.
deployment: {create: false}
# The driver's chart names the account after its release, here democratic-csi.
serviceAccount: {create: false, name: democratic-csi-controller-sa}
driver: {name: org.democratic-csi.iscsi}
sidecar:
  image: {repository: registry.example.com/ha-sidecar, tag: 0.2.0}
  controllers: ["*", -provisioner]
  # As in driver.yaml, for monitoring.podMonitor.
  httpPort: 8090
rbac:
  # No right to delete pods. Remove this line, and upgrade, before you enforce in driver.yaml.
  finishMoves: false
