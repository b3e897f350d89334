name: sim.csi.ha-sidecar.io  # The name that the rig expects.
image: registry.example.com/mockdriver:v1.0.0
httpPort: 8080
