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
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/backoff"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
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
	// running is true while a request is in flight.
	running bool
	// attempts counts the attempts that have failed in a row.
	attempts int

	// next is when the eviction may be tried again.
	next time.Time
	// deadline is when the eviction must have been accepted or, once it is, when the pod must have stopped.
	// It is zero before the first attempt.
	deadline time.Time
	// denied is true if an attempt after the deadline has failed.
	denied bool
	// err is the answer to the last attempt.
	err error
}

func (e eviction) isOverdue(now time.Time) bool {
	return !e.deadline.IsZero() && !now.Before(e.deadline)
}

// attempt is one try to stop a pod.
type attempt struct {
	// dryRun finds out whether the pod may leave again, without a hold.
	dryRun bool
	// overdue is true from the deadline on, when a denial may be overridden.
	overdue bool
	// broken is true if the pod has lost a volume and is not Ready, so that a PodDisruptionBudget has nothing to protect.
	broken bool
	// stopsFirst is true if the pod gets a deadline, and the eviction only asks whether it may leave.
	stopsFirst bool
}

// hasWaitedFor reports whether a denial has lasted long enough to be overridden. A webhook always gets until the
// deadline, because it may be moving the pod itself.
func (try attempt) hasWaitedFor(denial Reason) bool {
	needless := try.broken && denial != ReasonEvictionWebhook
	return try.overdue || needless
}

// mayOverride reports whether the operator allows deleting a pod whose eviction was denied for a reason. A
// webhook answers before the budgets are asked, so overriding it overrides them too.
func (hac *HAController) mayOverride(denial Reason) bool {
	byBudget := denial == ReasonDisruptionBudget
	byWebhook := denial == ReasonEvictionWebhook && hac.overrideWebhooks
	overridable := byBudget || byWebhook
	return hac.overridePDB && overridable
}

// evictPods starts the evictions that are due. They run in goroutines: many evictions can take long,
// and must not delay other failures on the node.
func (hac *HAController) evictPods(ctx context.Context, l *live, op *operation) error {
	now := hac.clock.Now()
	p := op.progress
	deletions := hac.deletionsOn(l, op)

	// Report the end of the move even if the pods are deleted in another way.
	p.watchForEndUntil(op, now.Add(watchDeadlines*hac.evictDeadline))

	p.mu.Lock()
	defer p.mu.Unlock()
	op.next.wait = hac.evictDeadline
	for _, pod := range op.pods {
		e := p.evictions[pod.UID]

		// Kubernetes is deleting this pod by name. If our eviction freed the name first, that would delete the successor.
		if wait := deletions.wait(pod); wait > 0 && pod.DeletionTimestamp == nil {
			op.next.wait = min(op.next.wait, wait)
			continue
		}

		// A disruption budget counts a marked pod as healthy, and could allow an eviction that ends a quorum.
		if len(hac.caches.markedPods(pod.Namespace)) > 0 {
			op.next.wait = min(op.next.wait, evictRetryBase)
			continue
		}

		e.deadline = cmp.Or(e.deadline, now.Add(hac.evictDeadline)) // even if the pod is already terminating
		if (podView{eviction: e, terminating: move.IsStopping(pod)}).isDue(now) {
			try := attempt{dryRun: op.next.denied, overdue: e.isOverdue(now), broken: move.FailsProbes(pod), stopsFirst: op.stopsFirst(pod)}
			e.running = true
			hac.evicting.Add(1)
			hac.calls.Go(func() { hac.evictPod(ctx, op, pod, try) })
		}
		p.evictions[pod.UID] = e
	}
	return nil
}

// evictPod asks one pod to stop, and reports the result.
func (hac *HAController) evictPod(ctx context.Context, op *operation, pod *v1.Pod, try attempt) {
	logger := klog.FromContext(ctx).WithValues("pod", klog.KObj(pod))
	var overridden Reason
	err := runner.Recover(logger, hac.metrics.panics, func() (err error) {
		overridden, err = hac.requestStop(ctx, pod, try)
		return err
	})
	hac.evicting.Add(-1)
	if ctx.Err() != nil {
		return
	}

	denial, gone := classifyEviction(err)
	now := hac.clock.Now()
	p := op.progress
	p.mu.Lock()
	e := p.evictions[pod.UID].afterAnswer(try, err, now, hac.timeToStop(op, pod))
	p.evictions[pod.UID] = e
	if err == nil && !try.dryRun {
		p.shown.way = cmp.Or(p.shown.way, status.Eviction) // the pod may be gone by the next reconcile
	}
	p.mu.Unlock()

	switch {
	case errors.Is(err, errNotLeader):
		hac.queue.AddAfter(op.node, e.next.Sub(now)) // by then this process may lead again
	case denial != "":
		if denial == ReasonEvictionFailed && !apierrors.IsTooManyRequests(err) {
			logger.Error(err, "Failed to evict, will retry")
		} else {
			logger.V(1).Info("Eviction is refused for now", "reason", denial, "tries", e.attempts)
		}
		if e.denied && op.next.step == stepEvict { // else the move waits for a fence, not for this
			hac.refuse(ctx, pod, move.Finding{Reason: denial, Note: quoteDenial(err), StopsFirst: try.stopsFirst}, EndedEventReason)
		}
		if e.denied && !try.dryRun {
			hac.queue.Add(op.node) // to release the hold
		}
		hac.queue.AddAfter(op.node, e.next.Sub(now))
	case gone, try.dryRun:
		hac.queue.Add(op.node)
	default:
		// The pod's deletion queues the node.
		hac.refused.Forget(pod.UID)
		hac.reached(ctx, p, op.pvs, MilestoneAsked)
		hac.event(pod, v1.EventTypeWarning, PodEvictEventReason, "%s, since a volume that it uses fails on node %s", try.describe(overridden), op.node)
	}
}

// describe says in an event what an attempt has done to its pod.
func (try attempt) describe(overridden Reason) string {
	var although string
	if overridden != "" {
		although = " although its eviction is denied (" + string(overridden) + ")"
	}

	switch {
	case try.stopsFirst:
		return "Stopped by activeDeadlineSeconds" + although
	case overridden != "":
		return "Deleted gracefully" + although
	}
	return "Evicted"
}

// afterAnswer returns the state of an eviction after the API server has answered with err.
func (e eviction) afterAnswer(try attempt, err error, now time.Time, timeout time.Duration) eviction {
	switch denial, _ := classifyEviction(err); {
	case try.dryRun && err == nil:
		return eviction{} // start over, with a hold
	case denial == "":
		return eviction{next: now.Add(timeout), deadline: now.Add(timeout)}
	}

	e.running = false
	e.denied = try.overdue
	e.attempts++
	e.err = err

	e.next = now.Add(backoff.Exponential(evictRetryBase, evictRetryMax, e.attempts))
	if s, ok := apierrors.SuggestsClientDelay(err); ok && s > 0 {
		e.next = now.Add(min(time.Duration(s)*time.Second, evictRetryMax))
	}
	if !e.isOverdue(now) {
		e.next = move.Earlier(e.next, e.deadline)
	}
	return e
}

// requestStop evicts the pod with a grace period, and with its UID as a precondition. If it may override a
// denial, it deletes the pod on the same terms and returns that denial.
func (hac *HAController) requestStop(ctx context.Context, pod *v1.Pod, try attempt) (overridden Reason, err error) {
	options := metav1.DeleteOptions{
		GracePeriodSeconds: new(int64(evictGrace(pod, hac.evictGraceMax) / time.Second)),
		Preconditions:      metav1.NewUIDPreconditions(string(pod.UID)),
	}

	// In a dry run the node is not held, so a real eviction could bring the successor back to it. For a pod that stops
	// first, it would start the successor while the pod may still write.
	if try.dryRun || try.stopsFirst {
		options.DryRun = []string{metav1.DryRunAll}
	}

	overridden, err = hac.evictOrDelete(ctx, pod, try, options)
	if err != nil || try.dryRun || !try.stopsFirst {
		return overridden, err
	}
	return overridden, hac.setStopDeadline(ctx, pod)
}

func (hac *HAController) evictOrDelete(ctx context.Context, pod *v1.Pod, try attempt, options metav1.DeleteOptions) (overridden Reason, err error) {
	evictErr := hac.write(ctx, func(ctx context.Context) error {
		return hac.postEviction(ctx, &policyv1.Eviction{
			ObjectMeta: metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name}, DeleteOptions: &options,
		})
	})

	denial, _ := classifyEviction(evictErr)

	// A PodDisruptionBudget or a webhook may know better, so only the operator's choice overrides it.
	if !try.hasWaitedFor(denial) || !hac.mayOverride(denial) {
		return "", evictErr
	}

	err = hac.write(ctx, func(ctx context.Context) error {
		return hac.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options)
	})
	if failure, _ := classifyEviction(err); failure != "" {
		return "", fmt.Errorf("%w; deleting the pod instead failed: %w", evictErr, err)
	}
	return denial, err
}

// postEviction also names a dry run in the request's URL. A webhook reads only that, and one such as Strimzi's Drain
// Cleaner would otherwise restart the pod. client-go's Evict takes no options, and its fake has no REST client.
func (hac *HAController) postEviction(ctx context.Context, eviction *policyv1.Eviction) error {
	client, _ := hac.client.PolicyV1().RESTClient().(*rest.RESTClient)
	if client == nil || len(eviction.DeleteOptions.DryRun) == 0 {
		return hac.client.PolicyV1().Evictions(eviction.Namespace).Evict(ctx, eviction)
	}

	return client.Post().AbsPath("/api/v1").Namespace(eviction.Namespace).Resource("pods").Name(eviction.Name).SubResource("eviction").
		Param("dryRun", metav1.DryRunAll).Body(eviction).Do(ctx).Error()
}

// evictGrace caps the pod's grace period at limit. It is at least a second, because 0 would delete the
// object while the containers still run.
func evictGrace(pod *v1.Pod, limit time.Duration) time.Duration {
	return max(min(graceOf(pod), limit), time.Second).Truncate(time.Second)
}

func graceOf(pod *v1.Pod) time.Duration {
	if s := pod.Spec.TerminationGracePeriodSeconds; s != nil {
		return time.Duration(*s) * time.Second
	}
	return defaultGrace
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
		return ReasonEvictionFailed, false
	case apierrors.IsInternalError(err) && strings.Contains(err.Error(), "PodDisruptionBudget"):
		return ReasonDisruptionBudget, false
	case apierrors.IsForbidden(err):
		return ReasonEvictionForbidden, false
	}
	return ReasonEvictionFailed, false
}

// awaitDetach follows the evictions: the pods are gone, and Kubernetes detaches their volumes
// as usual. The operation is reported as finished when it has.
func (hac *HAController) awaitDetach(ctx context.Context, _ *live, op *operation) error {
	hac.reached(ctx, op.progress, op.pvs, MilestonePodsGone)
	op.progress.watchForEnd(op)
	return nil
}

// quoteDenial quotes the API server's answer, which names the webhook or, in its causes, the budget.
func quoteDenial(err error) string {
	answer := err.Error()
	var answered apierrors.APIStatus
	if errors.As(err, &answered) && answered.Status().Details != nil {
		for _, cause := range answered.Status().Details.Causes {
			if !strings.Contains(answer, cause.Message) {
				answer += " " + cause.Message
			}
		}
	}
	return fmt.Sprintf("The answer was %q", text.Truncate(answer, maxQuote))
}
