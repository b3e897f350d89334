apiVersion: v2
name: ha-sidecar
description: A CSI driver's controller plugin with ha-sidecar beside it
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.31.0-0"
keywords: [csi, storage, failover]
annotations:
  # Lets a parent chart find this subchart under any alias.
  ha-sidecar.io/container: "true"
