# values.yaml: values for ha-sidecar's chart, from kubectl ha-sidecar init.
# A line such as #key: value is your decision. Read its reason, and remove the # to accept it.

# This image has the program, the node monitor and the built-in agents.
image: "registry.example.com/ha-sidecar:0.2.0"

cluster:
  # One installation covers all CSI drivers, which keep their own sidecars.
  enabled: true
  # A storage fence takes a volume from a failed node. It is used only once it has passed its test.
  fences: {
    # Driver disk.csi.azure.com waits for the detach, and may take 4 minutes or more to force it.
    #   kubectl ha-sidecar fence test default --fence=detach
    #default: detach,
    # Driver disk.csi.azure.com waits for the detach, and may take 4 minutes or more to force it.
    #   kubectl ha-sidecar fence test managed-csi --fence=detach
    #managed-csi: detach,
  }

failover:
  # ha-sidecar only reports what it would do. Change this to enforce once you agree with its status.
  mode: observe
  # To begin with one database, move only the pods that have ha-sidecar.io/failover=enabled.
  #scope: opt-in
  # This platform may delete a failed Node, whose volumes then stay attached for minutes. This frees them at
  # once, but allows two writers if the Node of a running machine is ever deleted.
  #trustNodeDeletion: true
  # Once you have a fence, this uses it after about 20 s instead of 50 s. An outage of more than 10 s can then
  # cost a node its pods, or a reboot. See docs/setup/detection.md.
  #nodeFailure: 10s

# A full cluster must not evict what repairs it.
priorityClassName: system-cluster-critical

# The cluster has Windows nodes, on which the image does not run.
nodeSelector: {kubernetes.io/os: linux}
