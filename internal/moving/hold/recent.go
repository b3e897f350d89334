package hold

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/lru"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The questions in this file are asked for each volume or pod of a node. Its record lists all of those volumes, so
// parsing it each time would cost the square of their number.

// fencedVolumes is what one text of a hold's record says about fences.
type fencedVolumes struct {
	record     string
	unreadable bool
	volumes    []volume.HeldVolume
}

// recentRecords has the fencedVolumes that were last read, by the name of the node.
var recentRecords = lru.New(64)

func fencedVolumesOf(node *v1.Node, driver string) fencedVolumes {
	if !IsRecorded(node, driver) {
		return fencedVolumes{}
	}

	// An earlier record could lack a volume that has been fenced since.
	record := node.Annotations[volume.HoldKey(driver)]
	cached, _ := recentRecords.Get(node.Name)
	if last, ok := cached.(fencedVolumes); ok && last.record == record {
		return last
	}

	h := Of(node, driver)
	fenced := fencedVolumes{record: record, unreadable: h.Err != nil, volumes: h.Fenced()}
	recentRecords.Add(node.Name, fenced)
	return fenced
}

// BlocksPublish reports whether a node, which may be nil, may have a fenced mount. A publish of that volume could revive
// the mount, and any other volume could get its LUN.
func BlocksPublish(node *v1.Node, driver string) bool {
	fenced := fencedVolumesOf(node, driver)
	return fenced.unreadable || len(fenced.volumes) > 0
}

// HasFencedVolumeOf reports whether the hold of drivers on a node marks a volume of one CSI driver as fenced.
func HasFencedVolumeOf(node *v1.Node, drivers volume.Drivers, driver string) bool {
	isOfDriver := func(v volume.HeldVolume) bool { return drivers.DriverOf(v.Handle) == driver }
	return slices.ContainsFunc(fencedVolumesOf(node, drivers.Name()).volumes, isOfDriver)
}
