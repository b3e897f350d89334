package detachfence

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ConfigMap has a key for each fenced VolumeAttachment, which the admission policy reads. The value is an entry as JSON.
const ConfigMap = "ha-sidecar-keep-off"

const (
	entryVersion = 1
	// Above manyEntries, those go whose Node and PersistentVolume are both deleted. Most deleted Nodes never return.
	manyEntries = 1000
)

// entry keeps all volumes of a driver off a node that may still have one mounted. It repeats the hold, and outlives
// a deleted Node.
type entry struct {
	Version int    `json:"version"`
	PV      string `json:"pv"`
	// The admission policy cannot parse JSON. It searches the text for Node and Driver as they are encoded here.
	Node    string    `json:"node"`
	Driver  string    `json:"driver,omitempty"`
	NodeUID types.UID `json:"nodeUID,omitempty"`
	BootID  string    `json:"bootID,omitempty"`
}

func (e entry) encode() string {
	e.Version = entryVersion
	value, _ := json.Marshal(e) // it has only strings and a number
	return string(value)
}

func parseEntry(value string) (e entry, ok bool) {
	err := json.Unmarshal([]byte(value), &e)
	return e, err == nil && e.Version == entryVersion && e.Node != ""
}

// attachmentName is the name that kube-controller-manager and the kubelet compute.
func attachmentName(source *v1.CSIPersistentVolumeSource, node string) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(source.VolumeHandle+source.Driver+node)))
}

// isHeldBy reports whether a Node, which may be nil, has a hold for the entry's volume. A hold that cannot be read may
// have it, and counts.
func (e entry) isHeldBy(node *v1.Node) bool {
	h := hold.Of(node, volume.ClusterName)
	return h.Err != nil || slices.ContainsFunc(h.Fenced(), func(v volume.HeldVolume) bool { return v.PV == e.PV })
}

// mayGo reports whether the entry may be removed: it has ended, or it is expendable and its Node was deleted.
func (e entry) mayGo(node *v1.Node, expendable bool) bool {
	return e.hasEnded(node) || node == nil && expendable && !e.isHeldBy(node)
}

// hasEnded reports whether the volume may be attached to the node again. node is nil if the Node was deleted.
func (e entry) hasEnded(node *v1.Node) bool {
	switch {
	case e.isHeldBy(node):
		return false
	case node == nil:
		// The machine may come back with the old mount, which outlives its volume too.
		return false
	case node.UID == e.NodeUID:
		// This Node had the hold, which ends only when the old mount is gone.
		return true
	}

	// The Node was deleted with its hold, and has registered again. Only a reboot shows that the old mount is gone.
	boot := node.Status.NodeInfo.BootID
	return boot != "" && e.BootID != "" && boot != e.BootID
}
