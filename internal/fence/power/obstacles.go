package power

import (
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// FindObstacle returns why the file gives a node no device that can be used, or "". sharers is the result of
// FindSharers.
func (f *File) FindObstacle(node *v1.Node, sharers map[string]string) string {
	switch boot := node.Status.NodeInfo.BootID; {
	case len(f.DevicesOf(node)) == 0:
		return "no entry of --power-config has its name or matches its provider ID"
	case sharers[node.Name] != "":
		// The device can be only one node's, so it may switch off the other.
		return "it has the same power device as node " + sharers[node.Name] + "; correct --power-config, or delete the Node that no longer exists"
	case !nodestate.FitsFenceTaint(boot):
		return "its Node has no boot ID by which a new boot could be recognized"
	}
	return ""
}

// DescribeLoss says that a node would lose data with its disks, and how to accept that. It returns "" if data is empty.
func DescribeLoss(node *v1.Node, data string) string {
	if data == "" {
		return ""
	}
	if group := catalog.GroupOf(node); group.TerminatesStopped {
		return fmt.Sprintf("%s would terminate it with its disks once it is stopped, and they have %s; in its entry, set localDisks: expendable to accept that", group.Name, data)
	}
	return fmt.Sprintf("stopping it erases its local disks, which have %s; in its entry, set localDisks: expendable to accept that, or localDisks: kept if they survive a stop", data)
}
