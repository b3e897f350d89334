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
    # Driver csi.proxmox.sinextra.dev waits until the disk has left the VM, which a hung guest may block.
    #   kubectl ha-sidecar fence test proxmox-data --fence=detach
    #proxmox-data: detach,
  }

failover:
  # ha-sidecar only reports what it would do. Change this to enforce once you agree with its status.
  mode: observe
  # To begin with one database, move only the pods that have ha-sidecar.io/failover=enabled.
  #scope: opt-in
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
