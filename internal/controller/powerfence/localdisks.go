package powerfence

import (
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
)

// StopErasesDisks reports whether the node's own disks may be erased if a person stops its machine.
func (c *Controller) StopErasesDisks(node *v1.Node) bool {
	return c.file.Load().ManualStopErasesDisks(node)
}

// describeLoss says that a node would lose data with its disks, and how to accept that. It returns "" if data is empty.
func describeLoss(node *v1.Node, data string) string {
	if data == "" {
		return ""
	}
	if group := catalog.GroupOf(node); group.TerminatesStopped {
		return fmt.Sprintf("%s would terminate it with its disks once it is stopped, and they have %s; in its entry, set localDisks: expendable to accept that", group.Name, data)
	}
	return fmt.Sprintf("stopping it erases its local disks, which have %s; in its entry, set localDisks: expendable to accept that, or localDisks: kept if they survive a stop", data)
}
