package hacontroller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/move"
	"github.com/ha-sidecar/ha-sidecar/internal/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/text"
)

const (
	// Backoff of a refused eviction.
	evictRetryBase = time.Second
	evictRetryMax  = 15 * time.Second

	// An operation without a record is watched for this many eviction deadlines.
	watchDeadlines = 10

	defaultGrace = 30 * time.Second
	// maxQuote bounds what an event quotes of a denial.
	maxQuote = 500
)

// eviction is the state of one pod's eviction.
type eviction struct {
	running  bool
	attempts int
	next     time.Time
	// deadline is when the eviction must have been accepted or, once it is, when the pod must have stopped.
	// It is zero before the first attempt.
	deadline time.Time
	// denial is why the last attempt was not accepted, or "".
	denial Reason
}

func (e eviction) isOverdue(now time.Time) bool {
	return !e.deadline.IsZero() && !now.Before(e.deadline)
}

// manner is how a pod is asked to stop.
type manner int

const (
	byEviction manner = iota
	// byDryRun finds out whether an eviction is allowed again, without a hold.
	byDryRun
	// byDeletion is as graceful as an eviction, but asks no budget or webhook.
	byDeletion
)

// mayOverride reports whether the operator allows deleting a pod whose eviction was denied for a reason. A
// webhook answers before the budgets are asked, so overriding it overrides them too.
func (hac *HAController) mayOverride(denial Reason) bool {
	return hac.overridePDB && (denial == ReasonDisruptionBudget || denial == ReasonSeveralBudgets || denial == ReasonEvictionWebhook && hac.overrideWebhooks)
}

// evictPods starts the evictions that are due. They run in goroutines: many evictions can take long,
// and must not delay other failures on the node.
func (hac *HAController) evictPods(ctx context.Context, _ *live, op *operation) error {
	now, p := hac.clock.Now(), op.progress
	// Report the end of the move even if the pods are deleted in another way.
	p.watchForEnd(op, now.Add(watchDeadlines*hac.evictDeadline))
	p.mu.Lock()
	defer p.mu.Unlock()
	op.next.wait = hac.evictDeadline
	for _, pod := range op.pods {
		e := p.evictions[pod.UID]
		e.deadline = cmp.Or(e.deadline, now.Add(hac.evictDeadline)) // even if the pod is already terminating
		if (podView{eviction: e, terminating: pod.DeletionTimestamp != nil}).isDue(now) {
			how := byEviction
			if op.next.denied {
				how = byDryRun
			} else if e.isOverdue(now) && hac.mayOverride(e.denial) {
				how = byDeletion
			}
			e.running = true
			hac.evicting.Add(1)
			hac.calls.Go(func() { hac.evictPod(ctx, op, pod, how) })
		}
		p.evictions[pod.UID] = e
	}
	return nil
}

// evictPod asks one pod to stop, and reports the result.
func (hac *HAController) evictPod(ctx context.Context, op *operation, pod *v1.Pod, how manner) {
	logger := klog.FromContext(ctx).WithValues("pod", klog.KObj(pod))
	err := runner.Recover(logger, hac.metrics.panics, func() error { return hac.requestStop(ctx, pod, how) })
	hac.evicting.Add(-1)
	if ctx.Err() != nil {
		return
	}
	denial, gone := classifyEviction(err)
	now, p := hac.clock.Now(), op.progress
	p.mu.Lock()
	before := p.evictions[pod.UID]
	after := before.afterAnswer(how, denial, err, now, hac.evictDeadline)
	p.evictions[pod.UID] = after
	p.mu.Unlock()

	switch {
	case errors.Is(err, errNotLeader):
	case denial != "":
		if denial == ReasonEvictionFailed {
			logger.Error(err, "Failed to evict, will retry")
		} else {
			logger.V(1).Info("Eviction is refused for now", "reason", denial, "tries", after.attempts)
		}
		if after.isOverdue(now) && op.record == nil {
			hac.refuse(ctx, pod, denial, EndedEventReason, quoteDenial(err))
		}
	case gone, how == byDryRun:
		hac.queue.Add(op.node)
		return
	default:
		hac.refused.Forget(pod.UID)
		hac.reached(ctx, p, op.pvs, MilestoneAsked)
		verb := "Evicted"
		if how == byDeletion {
			verb = "Deleted gracefully although " + move.Reason(before.denial).Row().Meaning
		}
		hac.event(pod, v1.EventTypeWarning, PodEvictEventReason, "%s, since a volume that it uses fails on node %s", verb, op.node)
		return // the pod's deletion queues the node
	}
	hac.queue.AddAfter(op.node, after.next.Sub(now))
}

// afterAnswer returns the state of an eviction after the API server has answered with err.
func (e eviction) afterAnswer(how manner, denial Reason, err error, now time.Time, timeout time.Duration) eviction {
	switch {
	case denial == "" && how == byDryRun && err == nil:
		return eviction{} // start over, with a hold
	case denial == "":
		return eviction{next: now.Add(timeout), deadline: now.Add(timeout)}
	case how != byDeletion: // a deletion that fails is retried as one
		e.denial = denial
	}
	e.running, e.attempts = false, e.attempts+1
	e.next = now.Add(backoff.Exponential(evictRetryBase, evictRetryMax, e.attempts))
	if s, ok := apierrors.SuggestsClientDelay(err); ok && s > 0 {
		e.next = now.Add(min(time.Duration(s)*time.Second, evictRetryMax))
	}
	if !e.isOverdue(now) {
		e.next = earlier(e.next, e.deadline)
	}
	return e
}

// requestStop evicts or deletes the pod with a grace period, and with its UID as a precondition.
func (hac *HAController) requestStop(ctx context.Context, pod *v1.Pod, how manner) error {
	options := metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(evictGrace(pod, hac.evictGraceMax) / time.Second)),
		Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
	}
	if how == byDryRun {
		options.DryRun = []string{metav1.DryRunAll}
	}
	return hac.write(ctx, func(ctx context.Context) error {
		if how == byDeletion {
			return hac.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options)
		}
		return hac.client.PolicyV1().Evictions(pod.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}, DeleteOptions: &options,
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

// byAdmission matches how the API server words a denial by a webhook or policy, which may have any status code.
var byAdmission = regexp.MustCompile(`admission webhook ".*" denied the request|failed calling webhook "|ValidatingAdmissionPolicy '.*' .*denied request`)

// classifyEviction interprets an eviction's error. gone is true if the pod with that UID no longer
// exists.
func classifyEviction(err error) (refusal Reason, gone bool) {
	switch {
	case err == nil:
		return "", false
	case byAdmission.MatchString(err.Error()):
		return ReasonEvictionWebhook, false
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

// quoteDenial quotes the API server's answer, which names the webhook or, in its causes, the budget.
func quoteDenial(err error) string {
	answer := err.Error()
	var status apierrors.APIStatus
	if errors.As(err, &status) && status.Status().Details != nil {
		for _, cause := range status.Status().Details.Causes {
			if !strings.Contains(answer, cause.Message) {
				answer += " " + cause.Message
			}
		}
	}
	return fmt.Sprintf(". The answer was %q", text.Truncate(answer, maxQuote))
}
