package plan

import (
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// failure is what the steps know about the loss of one volume on one node. It comes from a verdict or, in a
// forecast, from the assumed state of the node.
type failure struct {
	key volume.Key
	// reported is true if a source reports that the volume is inaccessible from the node.
	reported bool
	// confirmed is true once internal/controller/health has confirmed that report.
	confirmed bool
	// since is when the failure was first reported, and confirmedAt is when it was confirmed.
	since, confirmedAt time.Time
	// past is true if the volume or its pod has left the node, so that the failure is only remembered.
	past bool
	// ofNode is true if the node itself has stopped responding.
	ofNode bool
	// stalled is true if I/O hangs without an error.
	stalled bool
	// remount is true if a new mount on the same node would repair the volume.
	remount bool
	// ofMount is true if the only evidence is a pod that cannot mount the volume.
	ofMount bool
}

// isCurrent reports whether the failure is confirmed, and still observed.
func (f failure) isCurrent() bool { return f.confirmed && !f.past }

func (c *clusterView) failureOf(key volume.Key) failure {
	v := c.verdicts[key]
	f := failure{
		key: key, reported: v.State == volume.StateInaccessible, confirmed: v.FailsFromNode(), since: v.Since, confirmedAt: v.ConfirmedAt,
		past: v.Suspect(), ofNode: v.Source == volume.SourceNode, stalled: v.Stalled, remount: v.Remount,
		ofMount: v.Source == volume.SourceMount,
	}
	if c.assumed.loses(key) {
		return c.assumed.failureAfter(f, c.now)
	}
	return f
}

// failuresOf lists the current failures of a closure's volumes.
func (c *clusterView) failuresOf(cl *closure) (failures []failure) {
	for _, vol := range cl.volumes {
		if f := c.failureOf(vol.key); f.isCurrent() {
			failures = append(failures, f)
		}
	}
	return failures
}

// isAdverse reports whether a volume is reported as inaccessible or worse, confirmed or not.
func (c *clusterView) isAdverse(key volume.Key) bool {
	return c.assumed.loses(key) || c.verdicts[key].State.Severity() >= volume.StateInaccessible.Severity()
}

// unclearedVerdicts returns the verdicts that still count, by their keys.
func unclearedVerdicts(s Snapshot) map[volume.Key]volume.Verdict {
	verdicts := map[volume.Key]volume.Verdict{}
	for _, v := range s.Verdicts {
		if !s.Memory.clears(v) {
			verdicts[v.Key] = v
		}
	}
	return verdicts
}

// detail formats the driver's reason and message, in parentheses.
func detail(v volume.Verdict) string {
	if said := move.Join(": ", v.Reason, v.Message); said != "" {
		return " (" + said + ")"
	}
	return ""
}
