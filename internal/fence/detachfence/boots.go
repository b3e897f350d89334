package detachfence

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
)

// The entry of a deleted Node ends when that Node registers with another boot ID. A fence that begins after the deletion
// finds no boot ID to record, so this file supplies one. Otherwise the node would never get a volume again.

// bootMemory is how long after the deletion of a Node its fence is expected to begin.
const bootMemory = time.Hour

// noteLastBoot handles the deletion of a Node.
func (f *Fencer) noteLastBoot(obj any) {
	switch deleted := obj.(type) {
	case *v1.Node:
		f.lastBoots.Set(deleted.Name, deleted.Status.NodeInfo.BootID, bootMemory)
	case cache.DeletedFinalStateUnknown:
		// The machine may have rebooted and mounted the volume since. The same boot would then seem to be a new one.
		f.lastBoots.Delete(deleted.Key)
	}
}

// lastBootOf returns the boot ID that a deleted Node had, or "".
func (f *Fencer) lastBootOf(node string) string {
	value, _ := f.lastBoots.Get(node)
	boot, _ := value.(string)
	return boot
}

// withBoot completes an entry without a boot ID once its Node has registered again, so that the next reboot ends it.
func (f *Fencer) withBoot(value string) string {
	e, ok := parseEntry(value)
	node, err := f.nodes.Get(e.Node)
	if !ok || err != nil || e.BootID != "" || !f.cfg.MayBegin() {
		return value
	}

	e.BootID = node.Status.NodeInfo.BootID
	return e.encode()
}
