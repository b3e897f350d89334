package hacontroller

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// podsRecorded bounds the pods that the record of a move names.
const podsRecorded = 10

// obstacle is what keeps a step from completing. It is zero if nothing does.
type obstacle struct {
	reason Reason
	err    error
}

// Operations returns the moves that are under way, oldest first.
func (hac *HAController) Operations() (moves []status.Move) {
	hac.mu.Lock()
	all := slices.Collect(maps.Values(hac.progress))
	hac.mu.Unlock()
	for _, p := range all {
		if m, underWay := p.describe(); underWay {
			moves = append(moves, m)
		}
	}
	slices.SortFunc(moves, func(a, b status.Move) int {
		return cmp.Or(a.Since.Compare(b.Since), slices.Compare(a.Volumes, b.Volumes))
	})
	return moves
}

// describe derives the step from the milestones. An operation that was withdrawn before any pod was asked to
// leave is only watched, and not under way.
func (p *progress) describe() (m status.Move, underWay bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m = status.Move{Node: p.node, Pods: sets.List(p.podNames), Volumes: p.volumes, Since: p.received}
	begun := p.hasReached(MilestoneAsked) || p.hasReached(MilestoneFenced) || p.hasReached(MilestonePodsGone)
	switch {
	case !p.planned:
		m.Step = status.Detaching
		return m, begun
	case p.hasReached(MilestonePodsGone):
		m.Step = status.Detaching
	case p.hasReached(MilestoneFenced):
		m.Step = status.Deleting
	case len(p.fences) > 0 || p.hasReached(MilestoneRecorded):
		m.Step = status.Fencing
	case len(p.evictions) > 0:
		m.Step = status.Evicting
	case p.stepObstacle.reason != "":
		m.Step = status.Refused
	default:
		m.Step = status.Holding
	}
	o := p.stepObstacle
	if o.reason == "" && o.err == nil {
		o = p.callObstacles[m.Step]
	}
	switch m.Reason = string(o.reason); {
	case o.reason != "" && o.err != nil:
		m.Message = o.reason.Sentence() + quoteDenial(o.err)
	case o.reason != "":
		m.Message = o.reason.Sentence()
	case o.err != nil:
		m.Message = o.err.Error()
	}
	return m, true
}

// hasReached reports whether a milestone was reached. The caller holds p.mu.
func (p *progress) hasReached(milestone string) bool {
	_, ok := p.seen[milestone]
	return ok
}

// recordMove annotates the PersistentVolumes of a finished operation. Nothing waits for that, and a failure is
// only logged.
func (hac *HAController) recordMove(ctx context.Context, p *progress, pvs []string, destinations map[string]string) {
	past := hac.describePast(p)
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
	p.mu.Lock()
	defer p.mu.Unlock()
	pods := sets.List(p.podNames)
	past := status.PastMove{
		Began: p.received.UTC(), Ended: hac.clock.Now().UTC(), Failure: status.LostPath, Way: status.MachineOff,
		From: p.node, Pods: pods[:min(len(pods), podsRecorded)],
	}
	if p.nodeFailed {
		past.Failure = status.DeadNode
	}
	switch node, err := hac.caches.nodeLister.Get(p.node); {
	case slices.ContainsFunc(slices.Collect(maps.Values(p.fences)), func(f *fencing) bool { return f.acked }):
		past.Way = status.Fence
	case !p.hasReached(MilestoneFenced) && (!p.nodeFailed || p.hasReached(MilestonePodsGone)):
		past.Way = status.Eviction
	case err == nil && slices.ContainsFunc(node.Spec.Taints, kube.IsPowerTaint):
		past.Way = status.PowerFence
	}
	return past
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
