package hacontroller

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// WithVerdicts lets Waits report until when a held node is suspect.
func WithVerdicts(verdicts func() []volume.Verdict) Option {
	return func(hac *HAController) { hac.verdicts = verdicts }
}

// Waits returns why each hold lasts, in the order of the nodes.
func (hac *HAController) Waits() (waits []status.Wait) {
	hac.mu.Lock()
	defer hac.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(hac.holdWaits)) {
		waits = append(waits, hac.holdWaits[node])
	}
	return waits
}

// noteHoldWait keeps why a reconcile has not ended the node's hold. l is nil for a node without work.
func (hac *HAController) noteHoldWait(node string, l *live, ops []*operation, releaseErr error) {
	var w status.Wait
	if l != nil && hold.Exists(l.node, hac.drivers.Name()) && !hold.IsDestroyed(l.node) {
		w = hac.describeHold(l, ops, releaseErr)
	}

	hac.mu.Lock()
	defer hac.mu.Unlock()
	if w.Reason == "" {
		delete(hac.holdWaits, node)
		return
	}

	if last := hac.holdWaits[node]; last.Reason == w.Reason {
		w.Since = last.Since
	}
	hac.holdWaits[node] = w
}

func (hac *HAController) describeHold(l *live, ops []*operation, releaseErr error) status.Wait {
	w := status.Wait{Node: l.node.Name, Since: hac.clock.Now()}
	why := l.hold.Explain(hac.releaseEvidence(l, ops))

	if errors.Is(releaseErr, volume.ErrAddressFenced) {
		why.Detail = "its volumes no longer keep the node held, but " + releaseErr.Error()
	} else if releaseErr != nil {
		w.LastError = releaseErr.Error()
	}
	if why.Reason == move.HeldForAddress && w.LastError != "" {
		why = move.Finding{Reason: ReasonUnfenceFailed, Detail: "the hold is due to end, but releasing the node fails"}
	}

	if until := hac.suspectUntil(w.Node); why.Reason == move.HeldUntilRecovery && !until.IsZero() {
		why.Detail += ", and the node is suspect until " + text.Time(until)
		w.Deadline = until.Add(hac.interval + time.Minute) // the release takes a reconcile
	}

	w.Reason = string(why.Reason)
	w.Message = why.Detail
	w.Remedy = cmp.Or(why.Remedy, why.Reason.Row().Remedy)
	return w
}

// suspectUntil is when the last suspicion of a node ends, or zero.
func (hac *HAController) suspectUntil(node string) (until time.Time) {
	if hac.verdicts == nil {
		return until
	}
	for _, v := range hac.verdicts() {
		if v.Key.Node == node && v.SuspectUntil.After(until) {
			until = v.SuspectUntil
		}
	}
	return until
}
