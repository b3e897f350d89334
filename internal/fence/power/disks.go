package power

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
)

// localDisks is an entry's setting for what happens to the machine's own disks when it is switched off.
type localDisks string

const (
	disksKept   localDisks = "kept"
	disksErased localDisks = "erased"
	// disksExpendable means that they are erased, and that the operator accepts that.
	disksExpendable localDisks = "expendable"
)

// erasesDisks reports whether the device's "off" loses data that the operator has not given up.
func (d Device) erasesDisks(node *v1.Node) bool {
	switch {
	case catalog.GroupOf(node).TerminatesStopped:
		// The machine's group replaces a stopped machine, so no disk survives, whatever the entry says.
		return d.localDisks != disksExpendable
	case d.localDisks != "":
		return d.localDisks == disksErased
	case d.IsBuiltIn():
		return d.Platform.ErasesLocalDisks
	case d.String() == "fence_azure_arm": // it does not deallocate the VM, as a script might
		return false
	default:
		return erasingAgents.MatchString(d.String()) || localdisks.ErasedByPlatform(node)
	}
}

// ErasesDisks reports whether any device of the node loses data when it switches the machine off.
func (f *File) ErasesDisks(node *v1.Node) bool {
	return slices.ContainsFunc(f.DevicesOf(node), func(d Device) bool { return d.erasesDisks(node) })
}

// ManualStopErasesDisks assumes the platform's usual stop, unless an entry sets localDisks. A person may not stop the
// machine as its agent would: Azure's portal deallocates a VM, and fence_azure_arm does not.
func (f *File) ManualStopErasesDisks(node *v1.Node) bool {
	if f.ErasesDisks(node) {
		return true
	}
	isStated := slices.ContainsFunc(f.DevicesOf(node), func(d Device) bool { return d.localDisks != "" })
	return !isStated && localdisks.ErasedByPlatform(node)
}
