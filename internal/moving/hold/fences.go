package hold

import (
	"encoding/json"

	v1 "k8s.io/api/core/v1"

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

// IsDestroyed reports whether the power fence has recorded that the node's machine will not come back. A kubelet can
// write that record, so it is no proof that the machine is off.
func IsDestroyed(node *v1.Node) bool {
	var record struct {
		Destroyed bool `json:"destroyed"`
	}
	return json.Unmarshal([]byte(node.Annotations[volume.AnnotationPowerFence]), &record) == nil && record.Destroyed
}

// ClusterOf returns the storage cluster of a volume, or "". The drivers of one storage cluster share its blocklist.
func ClusterOf(pv *v1.PersistentVolume) string {
	if pv == nil || pv.Spec.CSI == nil {
		return ""
	}
	return pv.Spec.CSI.VolumeAttributes[volume.ClusterParameter]
}
