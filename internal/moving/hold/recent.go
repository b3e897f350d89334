package hold

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/lru"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// The questions in this file are asked for each volume or pod of a node. Its record lists all of those volumes, so
// parsing it each time would cost the square of their number.

// parsedRecord is what one text of a hold's record says.
type parsedRecord struct {
	text       string
	unreadable bool
	fenced     []volume.HeldVolume
	pvs        sets.Set[string]
	handles    sets.Set[volume.Handle]
}

// recentRecords has the parsedRecord that was last read, by the name of the node.
var recentRecords = lru.New(64)

func recordOf(node *v1.Node, driver string) parsedRecord {
	if !IsRecorded(node, driver) {
		return parsedRecord{}
	}

	// The cached result counts only for the very same text. An earlier record could lack a volume that has been fenced
	// since, and BlocksPublish would let the node have volumes beside its old mount.
	text := node.Annotations[volume.HoldKey(driver)]
	cached, _ := recentRecords.Get(node.Name)
	if last, ok := cached.(parsedRecord); ok && last.text == text {
		return last
	}

	h := Of(node, driver)
	record := parsedRecord{text: text, unreadable: h.Err != nil, fenced: h.Fenced(), pvs: sets.KeySet(h.listed), handles: sets.New[volume.Handle]()}
	for _, v := range h.Record.Volumes {
		record.handles.Insert(v.Handle)
	}

	recentRecords.Add(node.Name, record)
	return record
}

// ListsPV reports whether a node, which may be nil, is held for a PersistentVolume.
func ListsPV(node *v1.Node, driver, pv string) bool { return recordOf(node, driver).pvs.Has(pv) }

// ListsHandle reports whether a node, which may be nil, is held for a volume.
func ListsHandle(node *v1.Node, driver string, handle volume.Handle) bool {
	return recordOf(node, driver).handles.Has(handle)
}

// BlocksPublish reports whether a node, which may be nil, may have a fenced mount. A publish of that volume could revive
// the mount, and any other volume could get its LUN.
func BlocksPublish(node *v1.Node, driver string) bool {
	record := recordOf(node, driver)
	return record.unreadable || len(record.fenced) > 0
}

// HasFencedVolumeOf reports whether the hold of drivers on a node marks a volume of one CSI driver as fenced.
func HasFencedVolumeOf(node *v1.Node, drivers volume.Drivers, driver string) bool {
	isOfDriver := func(v volume.HeldVolume) bool { return drivers.DriverOf(v.Handle) == driver }
	return slices.ContainsFunc(recordOf(node, drivers.Name()).fenced, isOfDriver)
}
