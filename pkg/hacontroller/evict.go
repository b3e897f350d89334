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
	// Backoff of a refused eviction.
	evictRetryBase = time.Second
	evictRetryMax  = 15 * time.Second
	// Backoff between rounds of evictions.
	roundRetryBase = 30 * time.Second
	roundRetryMax  = 10 * time.Minute

	// An operation without a record is watched for this many eviction deadlines.
	watchDeadlines = 10

	defaultGrace = 30 * time.Second
)

// evictPods starts the evictions that are due. They run in goroutines: many evictions can take long,
// and must not delay other failures on the node.
func (hac *HAController) evictPods(ctx context.Context, _ *live, op *operation) error {
	now := hac.clock.Now()
	p := op.progress
	var due []*v1.Pod
	p.mu.Lock()
	begins := p.evictingSince.IsZero()
	if begins {
		p.evictingSince = now
	}
	for _, pod := range op.pods {
		a := p.evictions[pod.UID]
		if pod.DeletionTimestamp == nil && !a.running && !now.Before(a.next) {
			a.running = true
			due = append(due, pod)
		}
		p.evictions[pod.UID] = a // the pod belongs to this round even if it is already terminating
	}
	p.mu.Unlock()
	if begins {
		// Report the end of the move even if the pods are deleted in another way or after this round.
		p.watchForEnd(op, now.Add(watchDeadlines*hac.evictDeadline))
	}
	hac.evicting.Add(int32(len(due)))
	for _, pod := range due {
		hac.calls.Go(func() { hac.evictPod(ctx, op, pod) })
	}
	op.next.wait = hac.evictDeadline
	return nil
}

// evictPod evicts one pod and records the result.
func (hac *HAController) evictPod(ctx context.Context, op *operation, pod *v1.Pod) {
	err := runner.Recover(klog.FromContext(ctx), hac.metrics.panics, func() error { return hac.evict(ctx, pod, evictGrace(pod, hac.evictGraceMax)) })
	hac.evicting.Add(-1)
	if ctx.Err() != nil {
		return
	}
	refusal, gone := classifyEviction(err)
	now := hac.clock.Now()
	p := op.progress
	p.mu.Lock()
	a := p.evictions[pod.UID]
	a.running = false
	a.reason = refusal
	a.next = now.Add(hac.evictDeadline)
	if refusal != "" {
		a.next = now.Add(backoff.Exponential(evictRetryBase, evictRetryMax, a.attempts+1))
		if s, ok := apierrors.SuggestsClientDelay(err); ok && s > 0 {
			a.next = now.Add(min(time.Duration(s)*time.Second, evictRetryMax))
		}
	}
	a.attempts++
	p.evictions[pod.UID] = a
	p.mu.Unlock()

	logger := klog.FromContext(ctx).WithValues("pod", klog.KObj(pod))
	switch {
	case errors.Is(err, errNotLeader):
	case refusal == ReasonEvictionFailed:
		logger.Error(fmt.Errorf("evicting pod: %w", err), "Failed to evict, will retry")
	case refusal != "":
		logger.V(1).Info("Eviction is refused for now", "reason", refusal, "tries", a.attempts)
	case !gone:
		hac.refused.Forget(pod.UID)
		hac.reached(ctx, p, op.pvs, MilestoneAsked)
		hac.event(pod, v1.EventTypeWarning, PodEvictEventReason, "Evicted, since a volume that it uses fails on node %s", op.node)
		return // the pod's deletion queues the node
	}
	if gone {
		hac.queue.Add(op.node)
		return
	}
	hac.queue.AddAfter(op.node, a.next.Sub(now))
}

// evict sends the eviction, with the pod's UID as a precondition.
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

// evictGrace caps the pod's grace period at limit. It is at least a second, because 0 would delete the
// object while the containers still run.
func evictGrace(pod *v1.Pod, limit time.Duration) time.Duration {
	grace := defaultGrace
	if s := pod.Spec.TerminationGracePeriodSeconds; s != nil {
		grace = time.Duration(*s) * time.Second
	}
	return max(min(grace, limit), time.Second).Truncate(time.Second)
}

// classifyEviction interprets an eviction's error. gone is true if the pod with that UID no longer
// exists.
func classifyEviction(err error) (refusal Reason, gone bool) {
	switch {
	case err == nil:
		return "", false
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		return "", true
	case apierrors.IsTooManyRequests(err):
		// Both a disruption budget and an overloaded server return 429. A budget is named in the cause or, by
		// older servers, in the message.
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
	op.progress.watchForEnd(op, time.Time{})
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
	op.next.wait = backoff.Exponential(roundRetryBase, roundRetryMax, p.rounds+1)
	p.rounds++
	p.notBefore = hac.clock.Now().Add(op.next.wait)
	p.evictingSince = time.Time{}
	clear(p.evictions)
	return nil
}
