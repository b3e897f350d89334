# A merge patch for the ConfigMap rook-ceph-operator-config of Rook 1.18 and 1.19. With Rook 1.20 or later, use
# driver.yaml instead. See docs/setup/ceph.md.
data:
  # The fence needs the socket and the sidecar of csi-addons.
  CSI_ENABLE_CSIADDONS: "true"
  CSI_PROVISIONER_REPLICAS: "2"
  # This replaces the node plugins' tolerations, so add your own.
  CSI_PLUGIN_TOLERATIONS: |
    - {key: fenced.ha-sidecar.io/cluster, operator: Exists, effect: NoSchedule}
