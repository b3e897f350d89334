package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/base/volumehealth"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	writeTimeout  = 10 * time.Second
	writeRetryMin = time.Second
	writeRetryMax = 5 * time.Minute
	// supportRetry is the delay before a retry when the API server drops the field. The server may have
	// been upgraded by then.
	supportRetry = 30 * time.Minute
)

// claimWriter writes the controller plugin's conditions, never the kubelets', to
// PersistentVolumeClaim.status.healthStatus. It is keyed by PersistentVolume, and writes only the
// latest change.
type claimWriter struct {
	client  kubernetes.Interface
	listers listers
	metrics *monitorMetrics
	clock   clock.PassiveClock
	queue   workqueue.TypedRateLimitingInterface[string]

	mu sync.Mutex

	// wanted has the status that is still to be written, by PersistentVolume.
	wanted map[string]wantedStatus

	// Only the goroutine of run uses the fields below.

	// unsupportedUntil is when to try again after the API server has dropped the field.
	unsupportedUntil time.Time

	// forbidden is true while the API server refuses the writes, so that this is logged only once.
	forbidden bool
	// written has the adverse conditions last written, which the cache may not show yet.
	written map[string][]v1.VolumeHealthCondition
}

type wantedStatus struct {
	conditions []v1.VolumeHealthCondition
	at         time.Time
}

func newClaimWriter(client kubernetes.Interface, listers listers, m *monitorMetrics, c clock.PassiveClock) *claimWriter {
	limiter := workqueue.NewTypedItemExponentialFailureRateLimiter[string](writeRetryMin, writeRetryMax)
	return &claimWriter{
		client:  client,
		listers: listers,
		metrics: m,
		clock:   c,
		queue:   workqueue.NewTypedRateLimitingQueue(limiter),
		wanted:  map[string]wantedStatus{},
		written: map[string][]v1.VolumeHealthCondition{},
	}
}

// want sets the desired conditions of a PersistentVolume's claim. If all are of unknown categories the
// claim is left unchanged, because an empty list would mean healthy.
func (w *claimWriter) want(pv string, conditions []volume.Condition, at time.Time) {
	list := apiConditions(conditions)
	if len(list) == 0 && len(conditions) > 0 {
		return
	}

	w.mu.Lock()
	w.wanted[pv] = wantedStatus{conditions: list, at: at}
	w.mu.Unlock()
	w.queue.Add(pv)
}

// forget drops a pending write, so that it does not reach the PersistentVolume's next claim.
func (w *claimWriter) forget(pv string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.wanted, pv)
}

// run writes until ctx ends.
func (w *claimWriter) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, w.queue.ShutDown)
	defer stop()
	for {
		pv, shutdown := w.queue.Get()
		if shutdown {
			return
		}

		logger := klog.FromContext(ctx).WithValues("persistentVolume", pv)
		err := runner.Recover(logger, w.metrics.panics, func() error {
			w.process(ctx, pv)
			return nil
		})
		if err != nil {
			w.queue.AddRateLimited(pv)
		}
		w.queue.Done(pv)
	}
}

// process writes one claim, and requeues it on failure.
func (w *claimWriter) process(ctx context.Context, pv string) {
	if wait := w.unsupportedUntil.Sub(w.clock.Now()); wait > 0 {
		w.queue.AddAfter(pv, wait)
		return
	}

	w.mu.Lock()
	wanted, ok := w.wanted[pv]
	w.mu.Unlock()
	claim := w.listers.claimOf(pv)
	notCachedYet := claim == nil && w.listers.bound(pv)
	if ok && notCachedYet {
		w.queue.AddRateLimited(pv)
		return
	}

	// The cached claim may not show our last write yet. Trusting it alone could leave that write in place for good.
	last, known := w.written[pv]
	wroteOther := known && !sameConditions(last, wanted.conditions)
	written := claim != nil && upToDate(claim.Status.HealthStatus, wanted.conditions) && !wroteOther
	nothingToWrite := !ok || claim == nil
	if nothingToWrite || written {
		w.done(pv, wanted)
		return
	}

	logger := klog.FromContext(ctx).WithValues("claim", klog.KObj(claim))
	written, err := w.patch(ctx, claim, wanted)
	if ctx.Err() != nil {
		return
	}

	switch {
	case apierrors.IsNotFound(err), apierrors.IsConflict(err):
		// The claim was deleted or recreated. A new claim gets the status of its own volume.
		delete(w.written, pv)
		w.done(pv, wanted)
	case apierrors.IsForbidden(err):
		w.metrics.claimWrites.WithLabelValues("forbidden").Inc()
		if !w.forbidden {
			logger.Error(err, "Not allowed to write the health of volumes to their claims; grant patch on persistentvolumeclaims/status")
		}
		w.forbidden = true
		w.queue.AddRateLimited(pv)
	case err != nil:
		w.metrics.claimWrites.WithLabelValues("failed").Inc()
		logger.Error(err, "Failed to write the health of a volume to its claim, retrying")
		w.queue.AddRateLimited(pv)
	case !written:
		w.metrics.claimWrites.WithLabelValues("unsupported").Inc()
		logger.Info("The API server does not store PersistentVolumeClaim.status.healthStatus; volume health is reported by events and metrics only", "retryIn", supportRetry)
		w.unsupportedUntil = w.clock.Now().Add(supportRetry)
		w.queue.Forget(pv)
		w.queue.AddAfter(pv, supportRetry)
	default:
		w.metrics.claimWrites.WithLabelValues("written").Inc()
		w.forbidden = false
		w.written[pv] = wanted.conditions
		if len(wanted.conditions) == 0 {
			delete(w.written, pv)
		}
		w.done(pv, wanted)
	}
}

// done forgets the desired status, unless it has changed meanwhile.
func (w *claimWriter) done(pv string, was wantedStatus) {
	w.queue.Forget(pv)

	w.mu.Lock()
	defer w.mu.Unlock()
	now, ok := w.wanted[pv]
	same := now.at.Equal(was.at) && slices.Equal(now.conditions, was.conditions)
	if ok && same {
		delete(w.wanted, pv)
	}
}

// upToDate reports whether a claim already has the conditions. A healthy volume needs no status.
func upToDate(status *v1.VolumeHealthStatus, conditions []v1.VolumeHealthCondition) bool {
	return sameConditions(volumehealth.Faults(status), conditions)
}

// sameConditions compares by status and reason, as the API server does. It ignores order and messages,
// which often contain counters or times: writing those changes would overwrite lastTransitionTime.
func sameConditions(a, b []v1.VolumeHealthCondition) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(x v1.VolumeHealthCondition) bool {
		return !slices.ContainsFunc(b, func(y v1.VolumeHealthCondition) bool { return x.Status == y.Status && x.Reason == y.Reason })
	})
}

// patch writes the status with a UID precondition. written is false if the API server dropped the
// field.
func (w *claimWriter) patch(ctx context.Context, claim *v1.PersistentVolumeClaim, wanted wantedStatus) (written bool, err error) {
	// A merge patch replaces the whole list; null removes it.
	changes := map[string]any{
		"metadata": map[string]any{"uid": claim.UID},
		"status": map[string]any{
			"healthStatus": map[string]any{
				"healthConditions":   wanted.conditions,
				"lastTransitionTime": metav1.NewTime(wanted.at),
			},
		},
	}

	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	after, err := kube.MergePatch(ctx, w.client.CoreV1().PersistentVolumeClaims(claim.Namespace), claim.Name, changes, "status")
	if err != nil {
		return false, fmt.Errorf("patching status of claim %s: %w", klog.KObj(claim), err)
	}
	return after.Status.HealthStatus != nil, nil
}

// Limits of PersistentVolumeClaim.status.healthStatus.
const (
	maxConditions   = 16
	maxReasonBytes  = 256
	maxMessageBytes = 1024
)

// apiConditions converts the controller plugin's conditions so that they pass API validation: limited
// in number and size, and unique by status and reason. Unknown categories are dropped, as CSI requires.
// The legacy "abnormal" maps to the mildest category.
func apiConditions(conditions []volume.Condition) []v1.VolumeHealthCondition {
	var list []v1.VolumeHealthCondition
	for _, c := range conditions {
		status, ok := apiStatus(c.Kind)
		if !ok || len(list) == maxConditions {
			continue
		}

		reason := apiReason(c)
		if slices.ContainsFunc(list, func(x v1.VolumeHealthCondition) bool { return x.Status == status && x.Reason == reason }) {
			continue
		}
		list = append(list, v1.VolumeHealthCondition{
			Status:  status,
			Reason:  reason,
			Message: text.Prefix(strings.ToValidUTF8(c.Message, "?"), maxMessageBytes),
		})
	}
	return list
}

func apiStatus(kind volume.ConditionKind) (v1.VolumeHealthStatusType, bool) {
	switch kind {
	case volume.DataLoss:
		return v1.VolumeHealthDataLoss, true
	case volume.Inaccessible:
		return v1.VolumeHealthInaccessible, true
	case volume.Degraded, volume.Abnormal:
		return v1.VolumeHealthDegraded, true
	default:
		return "", false
	}
}

// apiReason returns a valid reason: letters, digits, "_", "," and ":", starting with a letter and not
// ending in "," or ":".
func apiReason(c volume.Condition) string {
	reason := strings.Map(func(r rune) rune {
		switch {
		case isLetter(r), r >= '0' && r <= '9', r == '_', r == ',', r == ':':
			return r
		default:
			return -1
		}
	}, c.Reason)

	reason = strings.TrimLeftFunc(reason, func(r rune) bool { return !isLetter(r) })
	return cmp.Or(strings.TrimRight(text.Prefix(reason, maxReasonBytes), ",:"), reasonLegacy)
}

func isLetter(r rune) bool {
	lower := r >= 'a' && r <= 'z'
	upper := r >= 'A' && r <= 'Z'
	return lower || upper
}

// reasonLegacy is the default reason of a condition.
const reasonLegacy = "VolumeConditionAbnormal"
