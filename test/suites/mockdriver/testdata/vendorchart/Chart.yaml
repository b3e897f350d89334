apiVersion: v2
name: mock
description: Kubernetes' mock CSI driver as a vendor would ship it, with the upstream sidecars and nothing for ha-sidecar
version: 1.0.0
