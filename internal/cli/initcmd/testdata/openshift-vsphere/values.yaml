# values.yaml: values for ha-sidecar's chart, from kubectl ha-sidecar init.
# A line such as #key: value is your decision. Read its reason, and remove the # to accept it.

# This image has the program, the node monitor and the built-in agents.
image: "registry.example.com/ha-sidecar:0.2.0"

cluster:
  # One installation covers all CSI drivers, which keep their own sidecars.
  enabled: true
  # The power fence switches a failed node's machine off. It needs power.yaml in this Secret.
  #power: {secretName: power}
  # A storage fence takes a volume from a failed node. It is used only once it has passed its test.
  fences: {
    # Driver csi.vsphere.vmware.com waits for vCenter's detach of a block volume, and does nothing for a file
    # volume.
    #   kubectl ha-sidecar fence test thin-csi --fence=detach
    #thin-csi: detach,
  }

failover:
  # ha-sidecar only reports what it would do. Change this to enforce once you agree with its status.
  mode: observe
  # To begin with one database, move only the pods that have ha-sidecar.io/failover=enabled.
  #scope: opt-in
  # This deletes any pod that has lost its volume after 60 s, gracefully, even if its budget denies that.
  #overridePDB: true
  # A webhook of Strimzi or KubeVirt may deny the eviction of pod shop/kafka-0. This overrides all such
  # webhooks, and needs overridePDB.
  #overrideEvictionWebhooks: true
  # This platform can taint a suspended or hibernated VM like a stopped one, so status asks you to choose.
  # With never, both need a fence. With always, their pods move without one, and a VM that resumes is a second
  # writer.
  #trustShutdownTaint: never
  # This platform may delete a failed Node, whose volumes then stay attached for minutes. This frees them at
  # once, but allows two writers if the Node of a running machine is ever deleted.
  #trustNodeDeletion: true
  # A lost rack, zone or hypervisor can exceed the limit of 20%. This lets just under half of the nodes be
  # fenced, if they answer nothing. See docs/concepts/limits.md#a-lost-rack.
  #maxSilentNodes: 49%
  # Once you have a fence, this uses it after about 20 s instead of 50 s. An outage of more than 10 s can then
  # cost a node its pods, or a reboot. See docs/setup/detection.md.
  #nodeFailure: 10s

# A full cluster must not evict what repairs it.
priorityClassName: system-cluster-critical

# The cluster's DNS can die with a node, so the node's resolver finds the power devices. It finds no Services.
dnsPolicy: Default

# OpenShift admits the pods only with the SecurityContextConstraints that this grants.
openshift: true
