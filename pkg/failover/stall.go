package failover

import (
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// defaultStallTimeout is what iSCSI, multipath and hard NFS mounts are set up to ride out.
const defaultStallTimeout = 2 * time.Minute

// checkStall makes a move wait while the closure's only failures are stalls that may still end.
func (d *decider) checkStall(a *Answer, c *closure) {
	if !d.verdicts[a.Key].Stalled {
		return
	}
	var until time.Time
	var timeout time.Duration
	for _, m := range c.volumes {
		v := d.verdicts[volume.Key{Handle: m.handle, Node: c.node}]
		if v.Key != a.Key && (!v.FailsFromNode() || v.Suspect()) {
			continue
		}
		own := d.stallTimeout(m)
		end := v.Since.Add(own)
		// A hold shows that the move has begun, perhaps under a leader that saw the stall for longer.
		if !v.Stalled || !d.now.Before(end) || d.heldFor(c.node, m.pv.Name) {
			return
		}
		if until.IsZero() || end.Before(until) {
			until, timeout = end, own
		}
	}
	a.addUntil(CodeStalled, until, fmt.Sprintf(
		"I/O hangs without an error, as in a takeover of the storage system. The move begins at %s, if the stall lasts for %s", formatTime(until), timeout))
}

// stallTimeout is the longest timeout among the volume's pods. A pod overrides the volume's class.
func (d *decider) stallTimeout(m *member) time.Duration {
	ofClass := defaultStallTimeout
	if class := d.s.Classes[volumehelpers.GetPersistentVolumeClass(m.pv)]; class != nil {
		ofClass, _ = stallTimeoutOf(class, ofClass)
	}
	if len(m.users) == 0 {
		return ofClass
	}
	var longest time.Duration
	for _, p := range m.users {
		timeout, _ := stallTimeoutOf(p.pod, ofClass)
		longest = max(longest, timeout)
	}
	return longest
}

// stallTimeoutOf returns the object's timeout, or fallback if it has none or an invalid one.
func stallTimeoutOf(obj metav1.Object, fallback time.Duration) (timeout time.Duration, valid bool) {
	value, ok := obj.GetAnnotations()[volume.AnnotationStallTimeout]
	if !ok {
		return fallback, true
	}
	if timeout, valid = move.ParseStallTimeout(value); !valid {
		return fallback, false
	}
	return timeout, true
}

// heldFor reports whether the node's hold lists the PersistentVolume.
func (d *decider) heldFor(node, pv string) bool {
	return slices.ContainsFunc(d.holdRecord(node).Volumes, func(v volume.HeldVolume) bool { return v.PV == pv })
}

// recentStall reports whether the circuit breaker takes the verdict for a sign of a mass failure
// rather than for a failure. Annotations do not count here: a long timeout would delay the pods of
// other nodes as long, without trials.
func (d *decider) recentStall(v volume.Verdict) bool {
	return v.Stalled && v.Confirmed && !v.Suspect() && d.now.Sub(v.Since) < defaultStallTimeout
}
