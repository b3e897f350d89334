# Values for the chart ceph-csi-cephfs, rendered with that of ceph-csi v3.17.0. See docs/sidecar/recipes.md.
# The chart already has three replicas on different nodes.
# Its output also needs kustomization.yaml.
serviceAccounts:
  provisioner: {name: ceph-csi-cephfs-provisioner}
provisioner:
  # root owns the driver's sockets.
  podSecurityContext: {runAsUser: 0}
  attacher:
    image: {repository: registry.example.com/ha-sidecar, tag: 0.2.0}
    # The chart adds the dashes.
    extraArgs:
      - controllers=*,-provisioner
      # Before you enforce, remove rbac.finishMoves from ha-sidecar.yaml and upgrade that release.
      - failover-mode=observe
      # The fence is set only once all addresses of a node are known: docs/setup/ceph.md.
      - fence=network
      - csi-addons-address=/csi/csi-addons.sock
      # kubectl ha-sidecar status needs this. No other container of the pod may use the port.
      - http-endpoint=:8090
    resources:
      requests: {cpu: 10m, memory: 96Mi}
nodeplugin:
  tolerations:
    - {key: fenced.ha-sidecar.io/cephfs.csi.ceph.com, operator: Exists, effect: NoSchedule}
