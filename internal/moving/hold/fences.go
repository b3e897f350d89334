package hold

import (
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// A hold outlasts the fences of its node. These functions read what those record, for code that need not know their kinds.

// FenceAnnotations returns the names of the annotations that fences write in the domain ha-sidecar.io.
func FenceAnnotations() []string {
	return []string{"power-fence", "power-device-reads-off", "power-read-on"}
}

// CutOffKey is the annotation of a fence that cuts a node off from all of driver's volumes. It ends with the hold.
func CutOffKey(driver string) string { return volume.NetworkFenceKey(driver) }

// IsCutOff reports whether the storage may refuse the node for all of driver's volumes, until that fence is lifted.
func IsCutOff(node *v1.Node, driver string) bool {
	_, ok := node.Annotations[CutOffKey(driver)]
	return ok
}

// FenceHasBegun reports whether a fence of the whole node is recorded, on the machine or at driver's storage.
func FenceHasBegun(node *v1.Node, driver string) bool {
	return hasMachineFence(node) || node.Annotations[CutOffKey(driver)] != ""
}

func hasMachineFence(node *v1.Node) bool { return node.Annotations[volume.AnnotationPowerFence] != "" }

// HasMovedPodsOff reports whether any ha-sidecar holds a node for a volume that it has moved or fenced.
func HasMovedPodsOff(node *v1.Node) bool {
	for key := range node.Annotations {
		if driver, isHold := strings.CutPrefix(key, volume.HoldKey("")); isHold && len(Of(node, driver).Record.Volumes) > 0 {
			return true
		}
	}
	return false
}

// IsDestroyed reports whether the power fence has recorded that the node's machine will not come back.
func IsDestroyed(node *v1.Node) bool {
	record, ok := nodestate.PowerRecordOf(node)
	return ok && record.Destroyed
}

// WasSwitchedOff reports whether the power fence has switched the node's machine off, or tries to. It is false for a
// machine that was found off.
func WasSwitchedOff(node *v1.Node) bool {
	fenced := hasMachineFence(node) || nodestate.HasFenceTaint(node)
	record, ok := nodestate.PowerRecordOf(node)
	wasFoundOff := ok && record.StaysOff
	return fenced && !wasFoundOff
}

// HasLostFenceTaint reports whether the power fence has verified the end of a node's boot, and its taint is gone.
// Harvester removes out-of-service from every node that is still Ready. The node may be nil.
func HasLostFenceTaint(node *v1.Node) bool {
	if node == nil || nodestate.HasDeliberateOutOfService(node) {
		return false
	}
	record, ok := nodestate.PowerRecordOf(node)
	return ok && record.Phase == nodestate.PowerOff && record.BootID == node.Status.NodeInfo.BootID
}

// ClusterOf returns the storage cluster of a volume, or "". The drivers of one storage cluster share its blocklist.
func ClusterOf(pv *v1.PersistentVolume) string {
	if pv == nil || pv.Spec.CSI == nil {
		return ""
	}
	return pv.Spec.CSI.VolumeAttributes[volume.ClusterParameter]
}
