apiVersion: v2
name: simdriver
description: The simulated CSI driver with ha-sidecar, as an example of a driver's chart
type: application
version: 0.1.0
dependencies:
  # charts/ha-sidecar is a link to it.
  - {name: ha-sidecar, version: ">=0.1.0"}
