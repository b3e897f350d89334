package plan

import (
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan/placement"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Snapshot is the input of a plan. It is read-only: the objects belong to the informers' caches.
type Snapshot struct {
	Policy Policy
	// Started is when this process began to lead.
	Started  time.Time
	Verdicts []volume.Verdict
	// Overdue are the nodes that no longer renew their Leases, sorted.
	Overdue  []string
	Evidence volume.NodeEvidence
	// Failed are the nodes that are confirmed not to respond.
	Failed []string

	// Fences are in the order in which they are tried, with their obstacles on the failed nodes. Those of sidecars come
	// first, and a machine fence last. A volume has the first storage fence that covers it.
	Fences []volume.FenceOffer

	// Objects is the whole cluster. Each object is read when the planner first asks for it, and is the same from then on.
	Objects Objects
	// HasSidecar reports whether a driver is left to an ha-sidecar beside it.
	HasSidecar func(driver string) bool
	// IsMonitored reports whether a node monitor checks the volumes of a node.
	IsMonitored func(node string) bool

	Memory Memory
}

// Objects finds the objects of the cluster. The pods that have no node are on the node "".
type Objects interface {
	move.Objects
	placement.Objects
	CSIDrivers() map[string]*storagev1.CSIDriver
	// VolumesWith returns the PersistentVolumes of a handle, sorted by name.
	VolumesWith(volume.Handle) []*v1.PersistentVolume
	AllVolumes() []*v1.PersistentVolume
	// HasNFSVolumes reports whether the cluster has a bound nfs: PersistentVolume.
	HasNFSVolumes() bool
}
