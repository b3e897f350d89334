package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
)

// Run removes unneeded finalizers until ctx ends. Call it only once.
func (p *Protection) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), p.claims.HasSynced, p.cfg.Volumes.Informer().HasSynced) {
		return nil // ctx ended
	}
	queue := p.startQueue()
	registration, err := p.claims.AddEventHandler(p.handler())
	if err != nil {
		queue.ShutDown()
		return fmt.Errorf("watching claims for their data sources: %w", err)
	}
	var workers sync.WaitGroup
	for range p.cfg.Threads {
		workers.Go(func() {
			for p.processNext(ctx, queue) {
			}
		})
	}
	p.runSweeps(ctx)
	queue.ShutDown()
	workers.Wait()
	if err := p.claims.RemoveEventHandler(registration); err != nil {
		return fmt.Errorf("removing the event handler for claims: %w", err)
	}
	return nil
}

// startQueue creates the queue, whose goroutines run until it is shut down.
func (p *Protection) startQueue() workqueue.TypedRateLimitingInterface[key] {
	queue := workqueue.NewTypedRateLimitingQueueWithConfig(
		workqueue.NewTypedItemExponentialFailureRateLimiter[key](p.cfg.RetryIntervalStart, p.cfg.RetryIntervalMax),
		workqueue.TypedRateLimitingQueueConfig[key]{Clock: p.cfg.Clock},
	)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = queue
	for k := range p.early {
		queue.Add(k)
	}
	p.early = nil
	return queue
}

// processNext reconciles one source. It returns false once the queue is shut down.
func (p *Protection) processNext(ctx context.Context, queue workqueue.TypedRateLimitingInterface[key]) bool {
	k, shutdown := queue.Get()
	if shutdown {
		return false
	}
	defer queue.Done(k)
	var requeueAfter time.Duration
	err := runner.Safely(func() (err error) {
		requeueAfter, err = p.reconcile(ctx, k)
		return err
	})
	logger := klog.FromContext(ctx).WithValues("source", k.String())
	var caught *runner.PanicError
	switch {
	case err == nil:
		queue.Forget(k)
		if requeueAfter > 0 {
			queue.AddAfter(k, requeueAfter)
		} else {
			p.rechecks.Forget(k)
		}
		return true
	case errors.As(err, &caught):
		logger.Error(err, "Caught a panic", "stack", string(caught.Stack))
	case ctx.Err() == nil:
		logger.Error(err, "Cannot remove the finalizer from an unused data source, retrying")
	}
	queue.AddRateLimited(k)
	return true
}

// reconcile removes the finalizer from a source that is no longer needed.
func (p *Protection) reconcile(ctx context.Context, k key) (requeueAfter time.Duration, err error) {
	if !p.cfg.IsLeader() {
		return recheckInterval, nil
	}
	if k.kind == Claim && !p.leaves(k) {
		return 0, nil
	}
	// The source is queued again when the reservation ends or the pending claim changes.
	end, ok := p.reservations.beginRemoval(k)
	if !ok {
		return 0, nil
	}
	defer end()
	if pending, err := p.pendingClaim(k); err != nil || pending != "" {
		p.tellKept(k, pending)
		return 0, err
	}
	err = p.edit(ctx, k, func(obj *unstructured.Unstructured) (bool, error) {
		requeueAfter = 0
		finalizers := obj.GetFinalizers()
		if !slices.Contains(finalizers, k.finalizer()) || k.kind == Claim && obj.GetDeletionTimestamp() == nil {
			return false, nil
		}
		ref := k.ref(obj.GetUID())
		if p.cfg.InUse(ref) {
			requeueAfter = p.recheckAfter(k, obj)
			return false, nil
		}
		if ours, err := p.ours(ctx, k, obj); err != nil || !ours {
			return false, err
		}
		if needed, err := p.neededElsewhere(ctx, ref); err != nil {
			return false, err
		} else if needed {
			requeueAfter = p.recheckAfter(k, obj)
			return false, nil
		}
		// A claim may have been created during the requests above.
		if pending, err := p.pendingClaim(k); err != nil || pending != "" {
			return false, err
		}
		klog.FromContext(ctx).V(2).Info("Removing the finalizer from an unused data source", "source", k.String(), "finalizer", k.finalizer())
		obj.SetFinalizers(slices.DeleteFunc(finalizers, func(f string) bool { return f == k.finalizer() }))
		return true, nil
	})
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	return requeueAfter, err
}

// recheckAfter returns when to recheck a source that an intent needs. If the source is being deleted, it gets an
// event after a few minutes and then every half hour.
func (p *Protection) recheckAfter(k key, obj *unstructured.Unstructured) time.Duration {
	requeueAfter := p.rechecks.When(k)
	if p.rechecks.NumRequeues(k)%checksPerEvent == checksUntilEvent && obj.GetDeletionTimestamp() != nil && p.cfg.Recorder != nil {
		p.cfg.Recorder.Event(obj, v1.EventTypeWarning, ReasonSourceKept, "Deletion is blocked: the driver may still be copying this data source for a deleted claim. Check the driver's log")
	}
	return requeueAfter
}

// neededElsewhere checks the intents of other processes, which cover deleted claims. The informer covers
// existing claims, and is checked before and after. One gap remains: another process may start on a new claim
// after this check, while our informer lags.
func (p *Protection) neededElsewhere(ctx context.Context, ref Ref) (bool, error) {
	where, err := p.cfg.Elsewhere(ctx, ref)
	if err != nil {
		return false, fmt.Errorf("checking whether another process needs %s: %w", ref, err)
	}
	if where != "" {
		klog.FromContext(ctx).V(2).Info("Keeping a data source that another process is copying", "source", ref.String(), "where", where)
	}
	return where != "", nil
}

// leaves reports whether a claim is on its way out, by the informer: it tells when
// that changes.
func (p *Protection) leaves(k key) bool {
	obj, found, err := p.claims.GetStore().GetByKey(k.namespace + "/" + k.name)
	claim, ok := obj.(*v1.PersistentVolumeClaim)
	return err == nil && found && ok && deletionBlocked(claim)
}

// ours reports whether a source belongs to our driver. If its volume or content is gone, no driver can copy
// it, so it counts as ours.
func (p *Protection) ours(ctx context.Context, k key, obj *unstructured.Unstructured) (bool, error) {
	if k.kind == Claim {
		return p.ourClaim(obj)
	}
	name, _, err := unstructured.NestedString(obj.Object, "status", "boundVolumeSnapshotContentName")
	if err != nil {
		return false, fmt.Errorf("reading the status of %s: %w", k, err)
	}
	if name == "" {
		return true, nil
	}
	content, err := p.live.content(ctx, name)
	switch {
	case apierrors.IsNotFound(err):
		return true, nil
	case err != nil:
		return false, fmt.Errorf("finding the driver of %s: %w", k, err)
	}
	return content.Spec.Driver == p.cfg.DriverName, nil
}

func (p *Protection) ourClaim(obj *unstructured.Unstructured) (bool, error) {
	name, _, err := unstructured.NestedString(obj.Object, "spec", "volumeName")
	if err != nil {
		return false, fmt.Errorf("reading spec.volumeName: %w", err)
	}
	pv, err := p.volumes.Get(name)
	switch {
	case err == nil && pv.Spec.CSI != nil:
		return pv.Spec.CSI.Driver == p.cfg.DriverName, nil
	case err == nil:
		return pv.Annotations[annMigratedTo] == p.cfg.DriverName, nil
	case !apierrors.IsNotFound(err):
		return false, fmt.Errorf("finding PersistentVolume %s: %w", name, err)
	}
	annotations := obj.GetAnnotations()
	provisioner := annotations[annProvisioner]
	if provisioner == "" {
		provisioner = annotations[annBetaProvisioner]
	}
	return provisioner == "" || provisioner == p.cfg.DriverName, nil
}
