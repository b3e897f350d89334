package agent

import (
	"context"
	"errors"
	"fmt"
	"sync"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/retry"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// podPhase is a worker's progress. It only advances.
type podPhase string

const (
	phaseSync        podPhase = "sync"        // running the pod
	phaseTerminating podPhase = "terminating" // stopping its containers
	phaseTerminated  podPhase = "terminated"  // unmounting its volumes
	phaseFinished    podPhase = "finished"    // only the API object is left
	phaseGone        podPhase = "gone"        // the API object is deleted
)

// worker manages one pod UID.
type worker struct {
	loop *podLoop
	uid  types.UID
	wake chan struct{} // cap 1

	mu    sync.Mutex
	pod   *v1.Pod // the latest seen
	gone  bool    // the object is gone from the API
	phase podPhase
	// cancel interrupts the current step.
	cancel context.CancelFunc

	written *v1.PodStatus // by this worker; only used in run
	// final is how the containers ended, which the provider may forget in DeletePod.
	final *container.PodStatus
}

// workerState is a snapshot of a worker.
type workerState struct {
	pod   *v1.Pod
	gone  bool
	phase podPhase
}

func newWorker(loop *podLoop, pod *v1.Pod) *worker {
	return &worker{loop: loop, uid: pod.UID, pod: pod, phase: phaseSync, wake: make(chan struct{}, 1)}
}

func (w *worker) state() workerState {
	w.mu.Lock()
	defer w.mu.Unlock()
	return workerState{pod: w.pod, gone: w.gone, phase: w.phase}
}

func (w *worker) named(pod *v1.Pod) bool {
	st := w.state()
	return st.pod.Name == pod.Name && st.pod.Namespace == pod.Namespace
}

// update stores a newer object. It interrupts the current step if the pod must now be killed, or with a
// shorter grace period.
func (w *worker) update(pod *v1.Pod) {
	w.mu.Lock()
	before := workerState{pod: w.pod, gone: w.gone, phase: w.phase}
	w.pod = pod
	w.interrupt(before)
	w.mu.Unlock()
	trigger(w.wake)
}

func (w *worker) podGone() {
	w.mu.Lock()
	before := workerState{pod: w.pod, gone: w.gone, phase: w.phase}
	w.gone = true
	w.interrupt(before)
	w.mu.Unlock()
	trigger(w.wake)
}

// interrupt is called with w.mu held.
func (w *worker) interrupt(before workerState) {
	now := workerState{pod: w.pod, gone: w.gone, phase: w.phase}
	urgent := w.phase == phaseSync && now.unwanted() ||
		w.phase == phaseTerminating && ptr.Deref(now.grace(), 1<<31) < ptr.Deref(before.grace(), 1<<31)
	if urgent && w.cancel != nil {
		w.cancel()
	}
}

// unwanted reports whether the pod must not run any more.
func (s workerState) unwanted() bool {
	return s.gone || s.pod.DeletionTimestamp != nil ||
		s.pod.Status.Phase == v1.PodFailed || s.pod.Status.Phase == v1.PodSucceeded
}

// grace is how long containers have to stop, in seconds; nil for the pod's own.
// As with the kubelet it is never less than one.
func (s workerState) grace() *int64 {
	switch {
	case s.gone:
		return new(LeftoverGrace)
	case s.pod.DeletionTimestamp != nil && s.pod.DeletionGracePeriodSeconds != nil:
		return new(max(1, *s.pod.DeletionGracePeriodSeconds))
	}
	return nil
}

// run repeats step until the pod is stopped and deleted, or ctx ends.
func (w *worker) run(ctx context.Context) {
	failures, logged := 0, ""
	for ctx.Err() == nil {
		st, stepCtx, cancel := w.begin(ctx)
		next, err := w.step(stepCtx, st)
		interrupted := stepCtx.Err() != nil
		cancel()
		if next != st.phase {
			failures, logged = 0, ""
			w.advance(next)
			if next == phaseGone {
				w.loop.done(w)
				return
			}
			continue
		}
		if interrupted {
			continue
		}
		if err == nil {
			failures, logged = 0, ""
		} else if failures++; logged != err.Error() { // The same failure is logged once.
			logged = err.Error()
			klog.FromContext(stepCtx).Info("Step failed, will retry", "phase", st.phase, "err", err)
		}
		w.sleep(ctx, err, failures)
	}
}

// begin snapshots the state and installs cancel atomically, so that an update is either in the snapshot or
// interrupts the step.
func (w *worker) begin(ctx context.Context) (workerState, context.Context, context.CancelFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	logger := klog.FromContext(ctx).WithValues("pod", klog.KObj(w.pod), "uid", w.uid)
	ctx, cancel := context.WithCancel(klog.NewContext(ctx, logger))
	w.cancel = cancel
	return workerState{pod: w.pod, gone: w.gone, phase: w.phase}, ctx, cancel
}

func (w *worker) advance(next podPhase) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.phase = next
}

// sleep waits for an event, the periodic sync or the retry delay.
func (w *worker) sleep(ctx context.Context, err error, failures int) {
	delay := w.loop.cfg.PodSyncInterval
	if later, ok := errors.AsType[*retryError](err); ok {
		delay = later.after
	} else if err != nil {
		delay = retry.Delay(failures)
	}
	timer := w.loop.cfg.Clock.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-w.wake:
	case <-timer.C():
		// kube-controller-manager marks the pods of an unreachable node as not Ready.
		if w.written != nil && conditionTrue(w.written, v1.PodReady) && !conditionTrue(&w.state().pod.Status, v1.PodReady) {
			w.written = nil
		}
	}
}

// step does the work of the current phase, and returns the next phase.
func (w *worker) step(ctx context.Context, st workerState) (podPhase, error) {
	switch st.phase {
	case phaseSync:
		if st.unwanted() {
			return phaseTerminating, nil
		}
		return w.sync(ctx, st)
	case phaseTerminating:
		return w.terminate(ctx, st)
	case phaseTerminated:
		if err := w.loop.provider.DeletePod(ctx, st.pod); err != nil {
			return st.phase, err
		}
		return phaseFinished, nil
	default:
		return w.finish(ctx, st)
	}
}

func (w *worker) sync(ctx context.Context, st workerState) (podPhase, error) {
	seen, err := w.loop.observe(ctx, st.pod)
	if err != nil {
		return st.phase, err
	}
	if PlanPod(st.pod, seen).Done {
		return phaseTerminating, nil
	}
	if err := w.write(ctx, st.pod, seen, false); err != nil {
		return st.phase, err
	}
	syncErr := w.loop.provider.SyncPod(ctx, st.pod, seen, w.loop.reasons)
	if ctx.Err() != nil {
		return st.phase, ctx.Err()
	}
	if seen, err = w.loop.observe(ctx, st.pod); err != nil {
		return st.phase, errors.Join(syncErr, err)
	}
	return st.phase, errors.Join(syncErr, w.write(ctx, st.pod, seen, false))
}

// terminate advances only once every container is known not to run.
func (w *worker) terminate(ctx context.Context, st workerState) (podPhase, error) {
	seen, err := w.loop.observe(ctx, st.pod)
	if err != nil {
		return st.phase, err
	}
	if err := w.loop.provider.KillPod(ctx, st.pod, seen.Running(), st.grace()); err != nil {
		return st.phase, err
	}
	if seen, err = w.loop.observe(ctx, st.pod); err != nil {
		return st.phase, err
	}
	for _, c := range seen.ContainerStatuses {
		if c.State != container.StateExited && c.State != container.StateCreated {
			return st.phase, fmt.Errorf("container %s is %s after the pod was killed", c.Name, c.State)
		}
	}
	w.final = seen
	return phaseTerminated, nil
}

// finish writes the final status, and completes the deletion of a terminating pod.
func (w *worker) finish(ctx context.Context, st workerState) (podPhase, error) {
	if st.gone {
		return phaseGone, nil
	}
	// A status that the API server rejects must not keep a stopped pod for ever.
	err := w.write(ctx, st.pod, w.final, true)
	if st.pod.DeletionTimestamp == nil || err != nil && !apierrors.IsInvalid(err) {
		return st.phase, err
	}
	return st.phase, w.deleteObject(ctx, st.pod)
}
