package hacontroller

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// releaseRetry is the delay after a conflict while releasing a hold.
	releaseRetry = time.Second
	// reconcilesInARow bounds how often a node is reconciled before other nodes get the worker.
	reconcilesInARow = 8
	// conflictsExpected is the number of consecutive conflicts at which they are reported.
	conflictsExpected = 4
)

// result is when to reconcile a node next.
type result struct {
	// requeue: a write has made the live read stale, so reconcile again immediately.
	requeue bool
	// requeueAfter is the longest delay; 0 means no requeue.
	requeueAfter time.Duration
}

// reconcile does all that is due on a node.
func (hac *HAController) reconcile(ctx context.Context, node string) (result, error) {
	removeErr := hac.removeStoppedPods(ctx, node)
	r, err := hac.reconcileOperations(ctx, node)
	return r, errors.Join(err, removeErr)
}

// reconcileOperations reads a node live, decides the next step of each operation, and runs those steps.
func (hac *HAController) reconcileOperations(ctx context.Context, node string) (result, error) {
	l, ops, err := hac.loadOperations(ctx, node)
	if err != nil {
		return result{}, err
	}

	watching := hac.reportFinished(ctx, node, ops)
	if l == nil {
		hac.noteHoldWait(node, nil, nil, nil)
		if watching {
			return result{requeueAfter: hac.interval}, nil
		}
		return result{}, nil
	}

	if err := hac.admitDaemons(ctx, l, ops); err != nil {
		return result{}, err
	}

	for _, op := range ops {
		op.next = decide(hac.viewOf(op, l))
		op.show(l)
	}

	// One write holds the node for all operations, which then go on to their next step.
	holdErr := hac.holdNode(ctx, l, ops)
	if len(ops) > 0 {
		hac.holdSilentNodes(ctx, node)
	}

	stepErr := hac.runSteps(ctx, l, ops, holdErr)

	nodeErr := cmp.Or(hac.syncVolumesInUse(ctx, l), hac.dropOutOfService(ctx, l))
	releaseErr := hac.syncRelease(ctx, l, ops)
	hac.noteHoldWait(node, l, ops, releaseErr)
	nodeErr = cmp.Or(nodeErr, releaseErr)
	if errors.Is(nodeErr, volume.ErrAddressFenced) {
		nodeErr = nil // the release waits for another driver or node
	}

	r := result{requeueAfter: hac.interval}
	if apierrors.IsConflict(nodeErr) || errors.Is(nodeErr, errFenceInFlight) {
		// A backoff of the whole node would slow its operations down.
		r.requeueAfter = min(r.requeueAfter, releaseRetry)
		nodeErr = nil
	}

	for _, op := range ops {
		r.requeue = r.requeue || op.outdated
		r.requeueAfter = min(r.requeueAfter, cmp.Or(op.next.wait, r.requeueAfter))
	}
	return r, errors.Join(stepErr, nodeErr)
}

// runSteps runs the next step of each operation. The table lists them in order.
func (hac *HAController) runSteps(ctx context.Context, l *live, ops []*operation, holdErr error) error {
	steps := map[step]func(context.Context, *live, *operation) error{
		stepHold: func(context.Context, *live, *operation) error { return holdErr },
		// The node responds: its kubelet stops the pods and unmounts.
		stepEvict:   hac.evictPods,
		stepDrained: hac.awaitDetach,
		// The node has failed, or does not stop the pods.
		stepReady:       hac.signalReady,
		stepRecord:      hac.record,
		stepFence:       hac.fence,
		stepPeers:       hac.signalFenced,
		stepPods:        hac.removePods,
		stepAttachments: hac.removeAttachments,
		// In place of any of these.
		stepRefuse: hac.refuseOperation,
	}

	return forEach(ctx, hac.metrics, ops, func(op *operation) (err error) {
		// These steps end earlier refusals. An eviction ends them only once it is accepted.
		if slices.Contains([]step{stepHold, stepFence, stepPods}, op.next.step) {
			for _, pod := range op.pods {
				hac.refused.Forget(pod.UID)
			}
		}

		op.show(l) // the hold may have changed its step
		logStep(ctx, op)
		if run := steps[op.next.step]; run != nil {
			err = run(ctx, l, op)
		}
		hac.reportStep(ctx, op, err)
		return err
	})
}

// logStep logs at V(4) what an operation does next, or what it waits for.
func logStep(ctx context.Context, op *operation) {
	logger := klog.FromContext(ctx).V(4)
	if !logger.Enabled() {
		return
	}

	op.progress.mu.Lock()
	step := op.shownStep()
	_, _, lastErr := op.progress.findFailedCall()
	op.progress.mu.Unlock()

	logger.Info("Move is not finished", "persistentVolumes", op.pvs, "pods", klog.KObjSlice(op.pods), "step", step,
		"next", op.next.step, "reason", op.next.reason, "lastError", lastErr)
}

// processNode reconciles a node from the queue, and requeues it.
func (hac *HAController) processNode(ctx context.Context, node string) {
	defer hac.queue.Done(node)
	logger := klog.FromContext(ctx).WithValues("node", node)
	ctx = klog.NewContext(ctx, logger)

	var r result
	err := runner.Recover(logger, hac.metrics.panics, func() (err error) {
		switch {
		case hac.targeter == nil:
			r.requeueAfter, err = hac.reconcileStandalone(ctx, node)
		case hac.isLeader():
			for range reconcilesInARow {
				r, err = hac.reconcile(ctx, node)
				if err != nil || !r.requeue {
					break
				}
			}
		case len(hac.plannedOperations(node)) > 0:
			logger.V(4).Info("Not moving pods, because this replica is not the leader")
			err = errNotLeader
		}
		return err
	})

	switch {
	case ctx.Err() != nil:
		return
	case errors.Is(err, errNotLeader):
		r.requeueAfter = hac.interval // by then this process may lead
	case conflicts(err):
		logger.V(2).Info("Objects changed meanwhile, starting over", "reason", err.Error())
		hac.queue.AddRateLimited(node)
		return
	case err != nil:
		logger.Error(err, "Failed to reconcile node, will retry", "retries", hac.queue.NumRequeues(node))
		hac.queue.AddRateLimited(node)
		return
	case r.requeue:
		r.requeueAfter = retryBase
	}

	hac.queue.Forget(node)
	if r.requeueAfter > 0 {
		hac.queue.AddAfter(node, r.requeueAfter)
	}
}

// conflicts reports whether err consists only of conflicts.
func conflicts(err error) bool {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return apierrors.IsConflict(err)
	}
	return !slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return !conflicts(err) })
}

// errNotLeader ends a reconcile when the lease is lost between two steps.
var errNotLeader = errors.New("not the leader")

// write wraps every write to the API server, and checks the lease immediately before it.
func (hac *HAController) write(ctx context.Context, call func(ctx context.Context) error) error {
	// A process that has lost its Lease must not undo or repeat what the new leader does.
	if !hac.isLeader() {
		return errNotLeader
	}

	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	return call(ctx)
}

// forEach calls f for every item, callsPerNode at a time, and joins the errors. Each goroutine
// recovers from its own panic, which the caller could not.
func forEach[T any](ctx context.Context, m *stepMetrics, items []T, f func(T) error) error {
	errs := make([]error, len(items))
	var g errgroup.Group
	g.SetLimit(callsPerNode)
	for i, item := range items {
		g.Go(func() error {
			errs[i] = runner.Recover(klog.FromContext(ctx), m.panics, func() error { return f(item) })
			return nil
		})
	}
	_ = g.Wait() // it would keep only the first error
	return errors.Join(errs...)
}
