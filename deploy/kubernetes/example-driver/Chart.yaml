apiVersion: v2
name: example-driver
description: The simulated CSI driver with the upstream sidecars, or with ha-sidecar if haSidecar.enabled is true
type: application
version: 0.1.0
dependencies:
  # charts/ha-sidecar is a link to it. Your chart also names its repository.
  - {name: ha-sidecar, alias: haSidecar, version: ">=0.2.0"}
