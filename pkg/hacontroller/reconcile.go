package hacontroller

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
)

const (
	// releaseAgain is when the release of a hold is retried that met a changed Node.
	releaseAgain = time.Second
	// reconcilesInARow bounds how often a node is reconciled before other nodes have their turn.
	reconcilesInARow = 8
	// conflictsExpected is how often in a row a step may meet objects that changed.
	conflictsExpected = 4
)

// result says when a node is to be reconciled next.
type result struct {
	// again: what was read is outdated by a write, so at once.
	again bool
	// wait is the longest time until then; 0 sets no limit.
	wait time.Duration
}

// reconcile reads a node live, decides the next step of each of its operations, and takes
// those steps. The table has them in the order in which an operation meets them.
func (hac *HAController) reconcile(ctx context.Context, node string) (result, error) {
	l, ops, err := hac.read(ctx, node, hac.requested(ctx, node))
	if err != nil {
		return result{}, err
	}
	if watching := hac.reportFinished(ctx, node, ops); l == nil {
		if watching {
			return result{wait: hac.interval}, nil
		}
		return result{}, nil
	}
	for _, op := range ops {
		op.next = decide(hac.view(op, l))
	}

	// One write holds the node for all operations, which then go on to their next step.
	holdErr := hac.hold(ctx, l, ops)
	steps := map[step]func(context.Context, *live, *operation) error{
		stepHold: func(context.Context, *live, *operation) error { return holdErr },
		// The node responds: its kubelet stops the pods and unmounts.
		stepEvict:   hac.evictPods,
		stepDrained: hac.awaitDetach,
		stepEnd:     hac.pauseEvictions,
		// The node has failed, or does not stop the pods.
		stepRecord:      hac.record,
		stepFence:       hac.fence,
		stepPods:        hac.removePods,
		stepAttachments: hac.removeAttachments,
		// In place of any of these.
		stepRefuse: hac.refuseOperation,
	}
	stepErr := each(ctx, hac.metrics, ops, func(op *operation) (err error) {
		// These steps end earlier refusals. An eviction ends them only once it is accepted.
		if s := op.next.step; s == stepHold || s == stepFence || s == stepPods {
			for _, pod := range op.pods {
				hac.refused.Forget(pod.UID)
			}
		}
		if take := steps[op.next.step]; take != nil {
			err = take(ctx, l, op)
		}
		hac.reportStep(ctx, op, err)
		return err
	})
	nodeErr := hac.unhold(ctx, l, ops)
	if nodeErr == nil {
		nodeErr = hac.syncOutOfService(ctx, l)
	}

	r := result{wait: hac.interval}
	if apierrors.IsConflict(nodeErr) {
		// A backoff of the whole node would slow its operations down.
		r.wait, nodeErr = min(r.wait, releaseAgain), nil
	}
	for _, op := range ops {
		r.again = r.again || op.outdated
		r.wait = min(r.wait, cmp.Or(op.next.wait, r.wait))
	}
	return r, errors.Join(stepErr, nodeErr)
}

// process reconciles a node from the queue, and requeues it.
func (hac *HAController) process(ctx context.Context, node string) {
	defer hac.queue.Done(node)
	logger := klog.FromContext(ctx).WithValues("node", node)
	ctx = klog.NewContext(ctx, logger)
	var r result
	err := runner.Recover(logger, hac.metrics.panics, func() (err error) {
		switch {
		case hac.targeter == nil:
			r.wait, err = hac.reconcileStandalone(ctx, node)
		case hac.leads():
			r.again = true
			for i := 0; i < reconcilesInARow && r.again && err == nil; i++ {
				r, err = hac.reconcile(ctx, node)
			}
		case len(hac.requested(ctx, node)) > 0:
			err = errNotLeader
		}
		return err
	})
	switch {
	case ctx.Err() != nil:
		return
	case errors.Is(err, errNotLeader):
		r.wait = hac.interval // by then this process may lead
	case conflicts(err):
		logger.V(2).Info("Objects changed meanwhile, starting over", "reason", err.Error())
		hac.queue.AddRateLimited(node)
		return
	case err != nil:
		logger.Error(err, "Failed to work on node, will retry", "retries", hac.queue.NumRequeues(node))
		hac.queue.AddRateLimited(node)
		return
	case r.again:
		r.wait = retryBase
	}
	hac.queue.Forget(node)
	if r.wait > 0 {
		hac.queue.AddAfter(node, r.wait)
	}
}

// conflicts reports whether err is a conflict, or many and nothing else.
func conflicts(err error) bool {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return apierrors.IsConflict(err)
	}
	return !slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return !conflicts(err) })
}

// errNotLeader ends a pass: the lease went away between two steps.
var errNotLeader = errors.New("not the leader")

// write is the one way to the API server for anything that changes something:
// the lease is looked at immediately before.
func (hac *HAController) write(ctx context.Context, call func(ctx context.Context) error) error {
	if !hac.leads() {
		return errNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	return call(ctx)
}

// each calls f for every item, a bounded number at a time, and joins the errors.
// A panic in one call becomes its error: recovering further up does not help,
// since a panic in a goroutine of its own ends the process.
func each[T any](ctx context.Context, m *stepMetrics, items []T, f func(T) error) error {
	errs := make([]error, len(items))
	slots := make(chan struct{}, callsPerNode)
	var wg sync.WaitGroup
	for i, item := range items {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			errs[i] = runner.Recover(klog.FromContext(ctx), m.panics, func() error { return f(item) })
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
