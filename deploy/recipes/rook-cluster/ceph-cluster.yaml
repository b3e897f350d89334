# A merge patch for Rook's CephCluster. It replaces the list, so add your own tolerations. See docs/setup/ceph.md.
spec:
  placement:
    all:
      # A mon or an OSD can run on only one node, and that node's fence cannot be lifted without their quorum.
      tolerations:
        - {key: fenced.ha-sidecar.io/cluster, operator: Exists, effect: NoSchedule}
