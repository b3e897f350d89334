# With this patch for the Drivers, Ceph sees their controllers at an address of the node, which a fence blocks.
spec:
  controllerPlugin: {hostNetwork: true}
