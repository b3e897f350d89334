package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/runner"
)

const (
	// A refused eviction is tried again after this, doubling.
	evictAgainFirst = time.Second
	evictAgainMax   = 15 * time.Second
	// A round of asking that ended is begun again after this, doubling.
	askAgainFirst = 30 * time.Second
	askAgainMax   = 10 * time.Minute

	// The end of an operation that was only asked for is watched for so many deadlines.
	watchAsked = 10

	graceWithoutSpec = 30 * time.Second
)

// evictPods begins to evict the pods that are due. It does not wait for the
// answers, which may take long when many pods go at once: what fails meanwhile on
// the same node must not wait for them either.
func (hac *HAController) evictPods(ctx context.Context, _ *live, op *operation) error {
	now := hac.clock.Now()
	p := op.progress
	var due []*v1.Pod
	p.mu.Lock()
	begins := p.askedSince.IsZero()
	if begins {
		p.askedSince = now
	}
	for _, pod := range op.pods {
		a := p.asks[pod.UID]
		if pod.DeletionTimestamp == nil && !a.running && !now.Before(a.next) {
			a.running = true
			due = append(due, pod)
		}
		p.asks[pod.UID] = a // the round is about this pod, whoever stops it
	}
	p.mu.Unlock()
	if begins {
		// However the pods go, asked, by somebody else or not before the round
		// ends: the end of the move is told.
		p.finish(op, now.Add(watchAsked*hac.evictDeadline))
	}
	hac.evicting.Add(int32(len(due)))
	for _, pod := range due {
		hac.calls.Go(func() { hac.evictPod(ctx, op, pod) })
	}
	op.next.wait = hac.evictDeadline
	return nil
}

// evictPod evicts one pod and remembers the answer.
func (hac *HAController) evictPod(ctx context.Context, op *operation, pod *v1.Pod) {
	err := runner.Recover(klog.FromContext(ctx), hac.metrics.panics, func() error { return hac.evict(ctx, pod, evictGrace(pod, hac.evictGraceMax)) })
	hac.evicting.Add(-1)
	if ctx.Err() != nil {
		return
	}
	refusal, gone := evicted(err)
	now := hac.clock.Now()
	p := op.progress
	p.mu.Lock()
	a := p.asks[pod.UID]
	a.running = false
	a.reason = refusal
	a.next = now.Add(hac.evictDeadline)
	if refusal != "" {
		a.next = now.Add(backoff.Exponential(evictAgainFirst, evictAgainMax, a.tries+1))
		if s, ok := apierrors.SuggestsClientDelay(err); ok && s > 0 {
			a.next = now.Add(min(time.Duration(s)*time.Second, evictAgainMax))
		}
	}
	a.tries++
	p.asks[pod.UID] = a
	p.mu.Unlock()

	logger := klog.FromContext(ctx).WithValues("pod", klog.KObj(pod))
	switch {
	case errors.Is(err, errNotLeader):
	case refusal == ReasonEvictionFailed:
		logger.Error(fmt.Errorf("evicting pod: %w", err), "Failed to evict, will retry")
	case refusal != "":
		logger.V(1).Info("Eviction is refused for now", "reason", refusal, "tries", a.tries)
	case !gone:
		hac.refused.Forget(pod.UID)
		hac.reached(ctx, p, op.pvs, MilestoneAsked)
		hac.event(pod, v1.EventTypeWarning, PodEvictEventReason, "Evicted, since a volume that it uses fails on node %s", op.node)
		return // its end wakes the node
	}
	if gone {
		hac.queue.Add(op.node)
		return
	}
	hac.queue.AddAfter(op.node, a.next.Sub(now))
}

// evict asks for the pod of this UID to be stopped, within grace.
func (hac *HAController) evict(ctx context.Context, pod *v1.Pod, grace time.Duration) error {
	seconds := int64(grace / time.Second)
	return hac.write(ctx, func(ctx context.Context) error {
		return hac.client.PolicyV1().Evictions(pod.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
			DeleteOptions: &metav1.DeleteOptions{
				GracePeriodSeconds: &seconds,
				Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
			},
		})
	})
}

// evictGrace is how long an evicted pod may take: its own period, at most limit.
// Never below a second, since 0 would remove the object while it still runs.
func evictGrace(pod *v1.Pod, limit time.Duration) time.Duration {
	grace := graceWithoutSpec
	if s := pod.Spec.TerminationGracePeriodSeconds; s != nil {
		grace = time.Duration(*s) * time.Second
	}
	return max(min(grace, limit), time.Second).Truncate(time.Second)
}

// evicted classifies the answer to an eviction. again is true when the pod that
// was read is not there any more.
func evicted(err error) (refusal Reason, again bool) {
	switch {
	case err == nil:
		return "", false
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		return "", true
	case apierrors.IsTooManyRequests(err):
		// Both a budget and an overloaded server answer 429. Only the budget
		// names itself as the cause, and older servers do so in the message.
		if apierrors.HasStatusCause(err, policyv1.DisruptionBudgetCause) || strings.Contains(err.Error(), "disruption budget") {
			return ReasonDisruptionBudget, false
		}
		return ReasonThrottled, false
	case apierrors.IsInternalError(err) && strings.Contains(err.Error(), "PodDisruptionBudget"):
		return ReasonSeveralBudgets, false
	case apierrors.IsForbidden(err):
		return ReasonEvictionForbidden, false
	}
	return ReasonEvictionFailed, false
}

// awaitDetach follows the evictions: the pods are gone, and Kubernetes detaches their volumes
// as usual. The operation is reported as finished when it has.
func (hac *HAController) awaitDetach(ctx context.Context, _ *live, op *operation) error {
	hac.reached(ctx, op.progress, op.pvs, MilestonePodsGone)
	op.progress.finish(op, time.Time{})
	return nil
}

// pauseEvictions gives up a round of evictions at its deadline. The next round begins after a
// pause that doubles.
func (hac *HAController) pauseEvictions(ctx context.Context, _ *live, op *operation) error {
	for _, obj := range op.subjects() {
		hac.refuse(ctx, obj, op.next.reason, EndedEventReason)
	}
	p := op.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	op.next.wait = backoff.Exponential(askAgainFirst, askAgainMax, p.rounds+1)
	p.rounds++
	p.notBefore = hac.clock.Now().Add(op.next.wait)
	p.askedSince = time.Time{}
	clear(p.asks)
	return nil
}
