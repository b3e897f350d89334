apiVersion: v2
name: ha-sidecar
description: Failover for stateful pods, for all CSI drivers of a cluster or as the sidecar of one
type: application
version: 0.2.0
appVersion: "0.2.0"
kubeVersion: ">=1.31.0-0"
home: https://github.com/ha-sidecar/ha-sidecar
sources: [https://github.com/ha-sidecar/ha-sidecar]
keywords: [csi, storage, failover, statefulset, high-availability, fencing]
annotations:
  # Lets a parent chart find this subchart under any alias.
  ha-sidecar.io/container: "true"
  artifacthub.io/category: storage
  artifacthub.io/license: Apache-2.0
  artifacthub.io/links: |
    - {name: Manual, url: "https://github.com/ha-sidecar/ha-sidecar/tree/main/docs"}
    - {name: Security, url: "https://github.com/ha-sidecar/ha-sidecar/blob/main/docs/reference/permissions.md"}
