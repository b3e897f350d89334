name: sim.csi.ha-sidecar.io  # The name that the rig expects.
# The tag of all images. Empty: the chart's appVersion for the driver, and a release for each sidecar.
tag: ""
# The directory with the volumes, which all nodes share.
stateDir: /var/lib/simdriver

controller:
  kind: Deployment  # Or StatefulSet.
  replicas: 1
  leaderElection: false
  httpPort: 8080
  podLabels: {}

resizer:
  enabled: false

node:
  arrayDir: /var/lib/simdriver-array
  # The nodes have a real kubelet, so the plugin registers with it.
  kubelet: false
