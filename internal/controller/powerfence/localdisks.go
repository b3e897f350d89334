package powerfence

import (
	v1 "k8s.io/api/core/v1"
)

// StopErasesDisks reports whether the node's own disks may be erased if a person stops its machine.
func (c *Controller) StopErasesDisks(node *v1.Node) bool {
	return c.file.Load().ManualStopErasesDisks(node)
}
