package volume

import (
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// FenceScope is what one fence cuts off.
type FenceScope int

// The scopes of a fence. The first two are those of storage fences.
const (
	// ScopeVolume cuts a node off from one volume.
	ScopeVolume FenceScope = iota + 1
	// ScopeDriver cuts a node off from all volumes of a driver.
	ScopeDriver
	// ScopeMachine ends the machine's boot, and so covers all that its pods can write.
	ScopeMachine
)

// FenceOffer describes a fence that can stop a node from writing. Offers come as a list, the gentlest first.
type FenceOffer struct {
	Name  string
	Scope FenceScope
	// Sidecar names a driver if the ha-sidecar beside it sets the fence, which then covers only that driver's volumes.
	Sidecar string
	// HasPeers is true if the sidecars of other drivers may fence the other volumes of a pod. See hacontroller.WithPeers.
	HasPeers bool
	// Covers selects the volumes that the fence is for. Without it, it is for all.
	Covers func(*v1.PersistentVolume) bool
	// Accepts returns why the fence cannot be set on an attachment that has no record yet, or nil. It is optional.
	Accepts func(*storagev1.VolumeAttachment) error
	// Lasts returns why the fence of an attachment could be undone if its node has failed, or nil. It is optional.
	Lasts func(*storagev1.VolumeAttachment) error
	// Acknowledged reports whether the storage has answered for an attachment, which spares the machine. It is optional.
	Acknowledged func(*storagev1.VolumeAttachment) bool
	// Patience is how long the fence has before the next one is tried. With zero, no other is.
	Patience time.Duration
	// CanRead reports whether a machine fence would notice that a node's machine is off already. It is optional.
	CanRead func(node string) bool
	// Destroyed lists the deleted Nodes whose machines, as a machine fence knows, can never run again.
	Destroyed []string
	// Obstacles says by node why the fence may not be used there.
	Obstacles map[string]string
	// Remedies says for some of those nodes how to remove the obstacle.
	Remedies map[string]string
	// Reaches returns why the fence cannot cut a node off from a volume, or nil. It is optional and must be pure. A
	// fence that has it cannot cut off a Node that was deleted.
	Reaches func(*v1.Node, *v1.CSIPersistentVolumeSource) error
}

// CheckAttachment returns why the fence must not begin on an attachment, or nil.
func (o FenceOffer) CheckAttachment(va *storagev1.VolumeAttachment, nodeResponds bool) error {
	if o.Accepts != nil {
		if err := o.Accepts(va); err != nil {
			return err
		}
	}
	if o.Lasts == nil || nodeResponds {
		return nil
	}
	return o.Lasts(va)
}
