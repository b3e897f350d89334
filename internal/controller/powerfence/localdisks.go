package powerfence

import (
	"fmt"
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
func (d device) erasesDisks(node *v1.Node) bool {
	switch {
	case catalog.GroupOf(node).TerminatesStopped:
		// The machine's group replaces a stopped machine, so no disk survives, whatever the entry says.
		return d.localDisks != disksExpendable
	case d.localDisks != "":
		return d.localDisks == disksErased
	case d.isBuiltIn():
		return d.platform.ErasesLocalDisks
	case d.String() == "fence_azure_arm": // it does not deallocate the VM, as a script might
		return false
	default:
		return erasingAgents.MatchString(d.String()) || localdisks.ErasedByPlatform(node)
	}
}

func (f *file) erasesDisks(node *v1.Node) bool {
	return slices.ContainsFunc(f.devicesOf(node), func(d device) bool { return d.erasesDisks(node) })
}

// StopErasesDisks reports whether the node's own disks may be erased if a person stops its machine.
func (c *Controller) StopErasesDisks(node *v1.Node) bool {
	return c.file.Load().manualStopErasesDisks(node)
}

// manualStopErasesDisks assumes the platform's usual stop, unless an entry sets localDisks. A person may not stop the
// machine as its agent would: Azure's portal deallocates a VM, and fence_azure_arm does not.
func (f *file) manualStopErasesDisks(node *v1.Node) bool {
	if f.erasesDisks(node) {
		return true
	}
	isStated := slices.ContainsFunc(f.devicesOf(node), func(d device) bool { return d.localDisks != "" })
	return !isStated && localdisks.ErasedByPlatform(node)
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
