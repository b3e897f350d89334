# A merge patch for each Driver of ceph-csi-operator v1.0.4. See docs/setup/ceph.md.
# It needs Rook 1.20 or later. Rook 1.18 and 1.19 would undo it, so use operator-config.yaml there.
spec:
  # The fence needs the socket and the sidecar of csi-addons.
  deployCsiAddons: true
  # With the default of 137 seconds, a failover waits that long if the failed node had the leader.
  leaderElection: {leaseDuration: 15, renewDeadline: 10, retryPeriod: 2}
  controllerPlugin: {replicas: 2}
  nodePlugin:
    tolerations:
      - {key: fenced.ha-sidecar.io/cluster, operator: Exists, effect: NoSchedule}
