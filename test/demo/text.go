package main

import (
	"fmt"
	"strings"
)

// progress prints the rig's progress messages.
type progress struct{}

func (progress) Write(p []byte) (int, error) {
	fmt.Printf("  %s", p)
	return len(p), nil
}

func explain() {
	fmt.Printf(`A database runs as a StatefulSet on a CSI volume with ReadWriteOnce, which ha-sidecar provisions
for its claim. Its storage becomes unreachable from its node: first the node can still stop the
pod; then it is up and reports, but its agent hangs in killing the container, as with a process
stuck in I/O. Then its node is powered off. ha-sidecar moves the pod each time; the volume is never
published to two nodes. Neither the driver nor Kubernetes reports the health of volumes here: the
node monitor on each node notices. Helm installs the driver, ha-sidecar and the monitors, and they
run as pods on the same nodes.
At the end the claim is deleted, and with it the volume.

Set for the demonstration, to be quick:
  ha-sidecar     %s
  nodes          %s
  control plane  %s
With the defaults: volumes are examined every 10 s, a report is confirmed after 12 s,
pods get up to 60 s to go, and kube-controller-manager needs 50 s to give a node up.

`, strings.Join(append(values, sidecarArgs...), " "), strings.Join(nodeArgs, " "), strings.Join(clusterArgs, " "))
}
