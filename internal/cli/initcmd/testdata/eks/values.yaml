# values.yaml: values for ha-sidecar's chart, from kubectl ha-sidecar init.
# A line such as #key: value is your decision. Read its reason, and remove the # to accept it.

# This image has the program, the node monitor and the built-in agents.
image: "registry.example.com/ha-sidecar:0.2.0"

cluster:
  # One installation covers all CSI drivers, which keep their own sidecars.
  enabled: true
  # The power fence switches a failed node's machine off. It needs power.yaml in this Secret.
  #power: {secretName: power}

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

# The cluster's DNS can die with a node, so the node's resolver finds the power devices. It finds no Services.
dnsPolicy: Default

# The power fence needs an IAM role (docs/setup/power/aws.md). Name yours here, unless EKS Pod Identity gives
# it to the account ha-sidecar.
#serviceAccount: {annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::ACCOUNT:role/NAME"}}
