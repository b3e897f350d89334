apiVersion: v2
name: sim
description: The simulated CSI driver as a vendor would ship it, with the upstream sidecars and nothing for ha-sidecar
version: 1.0.0
appVersion: 1.0.0
