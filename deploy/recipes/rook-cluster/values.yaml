# Values for ha-sidecar's chart, in a namespace of its own. See docs/setup/ceph.md.
cluster:
  # By the names of your StorageClasses.
  fences: {ceph-block: network, ceph-filesystem: network}
image: registry.example.com/ha-sidecar:TAG
