package powerfence

import (
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
)

// localDisks is what an entry says about the machine's own disks when it is switched off.
type localDisks string

const (
	disksKept   localDisks = "kept"
	disksErased localDisks = "erased"
	// disksExpendable: they are erased, and the operator accepts that.
	disksExpendable localDisks = "expendable"
)

// erasesDisks reports whether the device's "off" loses data that the operator has not given up.
func (d device) erasesDisks(node *v1.Node) bool {
	switch {
	case catalog.GroupOf(node).TerminatesStopped:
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

// StopErasesDisks reports whether a stop of the node's machine would erase its own disks. The node's entry in the power
// file decides, if it has one.
func (c *Controller) StopErasesDisks(node *v1.Node) bool {
	if f := c.file.Load(); len(f.devicesOf(node)) > 0 {
		return f.erasesDisks(node)
	}
	return localdisks.ErasedByPlatform(node)
}

// describeLoss names the data that a node loses with its disks, or returns "".
func describeLoss(volumes localdisks.Volumes, node *v1.Node) string {
	names := volumes.LocalTo(node)
	if len(names) == 0 {
		return ""
	}
	if group := catalog.GroupOf(node); group.TerminatesStopped {
		return fmt.Sprintf("%s would terminate it with its disks once it is stopped, and it has local PersistentVolumes (%s); in its entry, set localDisks: expendable to accept that", group.Name, listNames(names))
	}
	return fmt.Sprintf("stopping it erases its local disks, and it has local PersistentVolumes (%s); in its entry, set localDisks: expendable to accept that, or localDisks: kept if they survive a stop", listNames(names))
}
