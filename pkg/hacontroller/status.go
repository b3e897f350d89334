package hacontroller

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// podsRecorded bounds the pods that the record of a move names.
const podsRecorded = 10

// shown is what ha-sidecar status learns about an operation. No step depends on it.
type shown struct {
	// step is empty while the operation is not under way.
	step  status.Step
	began time.Time
	// reason and err are what kept the last reconcile from completing the step.
	reason Reason
	err    error
	pvs    []string
	// pods are those that the last reconcile found.
	pods    []types.UID
	failure status.Failure
	// way is empty until the pods have begun to leave.
	way status.Way
}

// show notes the step that op takes next.
func (op *operation) show(l *live) {
	p := op.progress
	p.mu.Lock()
	defer p.mu.Unlock()

	s := &p.shown
	if s.began.IsZero() && op.record != nil {
		s.began = op.record.Time.Time // of an earlier leader
	}
	s.began = cmp.Or(s.began, p.received)
	s.step = op.shownStep()
	s.reason = op.next.reason
	s.pvs = op.pvs
	s.pods = nil
	for _, pod := range op.pods {
		s.pods = append(s.pods, pod.UID)
	}

	if s.way == "" {
		s.failure = status.LostPath
		if op.isForFailedNode() || !p.nodeResponded {
			s.failure = status.DeadNode
		}
	}
	s.way = cmp.Or(op.shownWay(l, s.step), s.way)
}

// shownStep names the next step. The caller holds progress.mu.
func (op *operation) shownStep() status.Step {
	switch next := op.next; {
	case next.step == stepHold:
		return status.Holding
	case next.step == stepRecord, next.step == stepFence, next.reason == ReasonPeerFence:
		return status.Fencing
	case next.step == stepPods, next.reason == ReasonFinalizers:
		return status.Deleting
	case next.step == stepEvict, next.reason == ReasonNotStopped:
		return status.Evicting
	case next.step == stepRefuse:
		return status.Refused
	case len(op.pods) == 0:
		return status.Detaching
	case len(op.progress.evictions) > 0:
		return status.Evicting
	}
	return status.Waiting
}

// shownWay returns how the pods are leaving at a step, or "" if that step does not show it. The caller holds
// progress.mu.
func (op *operation) shownWay(l *live, step status.Step) status.Way {
	detachesByForce := step == status.Detaching && op.record != nil
	forced := step == status.Deleting || detachesByForce
	wasForced := op.progress.shown.way != "" && op.progress.shown.way != status.Eviction
	switch {
	case forced && op.acknowledged():
		return status.Fence
	case forced && wasForced:
		return "" // the machine may be on again
	case forced:
		return wayWhileOff(l.node)
	case step == status.Evicting && slices.ContainsFunc(op.pods, move.IsStopping):
		return status.Eviction
	}
	return ""
}

// withdraw notes that the operation is no longer planned. It is still under way if its pods have left.
func (s *shown) withdraw(existing sets.Set[types.UID]) {
	s.step = ""
	s.reason = ""
	s.err = nil

	if s.way != "" && !existing.HasAny(s.pods...) {
		s.step = status.Detaching
	}
}

// Progress is the state of one move.
type Progress = move.Progress

// Progress returns the moves that are under way, oldest first.
func (hac *HAController) Progress() (moves []Progress) {
	hac.mu.Lock()
	all := slices.Collect(maps.Values(hac.progress))
	hac.mu.Unlock()
	for _, p := range all {
		if m, underWay := hac.describe(p); underWay {
			moves = append(moves, m)
		}
	}
	slices.SortFunc(moves, func(a, b move.Progress) int {
		return cmp.Or(a.Since.Compare(b.Since), slices.Compare(a.Volumes, b.Volumes))
	})
	return moves
}

func (hac *HAController) describe(p *progress) (m move.Progress, underWay bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	s := &p.shown
	reason := s.reason
	err := s.err
	var until time.Time
	if reason == "" && err == nil {
		reason, until, err = p.findFailedCall()
	}

	m.Move = status.Move{Node: p.node, Pods: sets.List(p.podNames), Volumes: s.pvs, Step: s.step, Since: s.began}
	m.Why = move.Finding{Reason: reason, Until: until}
	if !until.IsZero() && hac.mayOverride(reason) {
		m.Why.Reason = move.OverridePending
	}
	switch {
	case reason != "" && err != nil:
		m.Why.Note = quoteDenial(err)
	case err != nil && !apierrors.IsConflict(err): // A conflict only shows that the cache was behind, and the step is repeated.
		m.Message = err.Error()
	}
	return m, s.step != ""
}

// findFailedCall returns the last answer to an eviction or a fence that the step waits for. A denial may still end
// by itself until the deadline. The caller holds p.mu.
func (p *progress) findFailedCall() (denial Reason, deadline time.Time, _ error) {
	for _, uid := range p.shown.pods {
		if e := p.evictions[uid]; e.err != nil && p.shown.step == status.Evicting {
			denial, _ = classifyEviction(e.err)
			if e.denied {
				return denial, time.Time{}, e.err
			}
			return denial, e.deadline, e.err
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(p.fences)) {
		if err := p.fences[uid].err; err != nil && p.shown.step == status.Fencing {
			return "", time.Time{}, err
		}
	}
	return "", time.Time{}, nil
}

// recordMove annotates the PersistentVolumes of a finished operation. Nothing waits for that, and a failure is
// only logged.
func (hac *HAController) recordMove(ctx context.Context, p *progress, pvs []string, destinations map[string]string) {
	past := hac.describePast(p)
	if past.Way == "" {
		return // the pods have left for another reason
	}

	for _, pv := range pvs {
		past.To = cmp.Or(past.To, destinations[pv])
	}

	hac.calls.Go(func() {
		err := forEach(ctx, hac.metrics, pvs, func(pv string) error { return hac.annotateLastMove(ctx, pv, past) })
		if err != nil && ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to record a finished move, so ha-sidecar status will not show it")
		}
	})
}

func (hac *HAController) describePast(p *progress) status.PastMove {
	fenced := p.reachedAt(MilestoneFenced)
	p.mu.Lock()
	defer p.mu.Unlock()
	pods := sets.List(p.podNames)
	return status.PastMove{
		Began: p.shown.began.UTC(), Ended: hac.clock.Now().UTC(), Failure: p.shown.failure, Way: p.shown.way,
		Fenced: fenced.UTC(), From: p.node, Pods: pods[:min(len(pods), podsRecorded)],
	}
}

func (hac *HAController) annotateLastMove(ctx context.Context, pv string, past status.PastMove) error {
	value, err := json.Marshal(past)
	if err != nil {
		return fmt.Errorf("encoding the last move of PersistentVolume %s: %w", pv, err)
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, status.AnnotationLastMove, value) // names and times are ASCII
	err = hac.write(ctx, func(ctx context.Context) error {
		_, err := hac.client.CoreV1().PersistentVolumes().Patch(ctx, pv, types.MergePatchType, patch, metav1.PatchOptions{})
		return err
	})
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("annotating PersistentVolume %s: %w", pv, err)
	}
	return nil
}
