package rig

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// Change is one watch event.
type Change struct {
	At time.Time
	// Verb is added, updated or deleted.
	Verb     string
	Old, New any
}

// Observer watches pods, claims, PersistentVolumes, VolumeAttachments, nodes, CSINodes and events, and
// records every change in order. With Config.ControlPlaneOnNodes, it also records Leases and EndpointSlices.
type Observer struct {
	factory informers.SharedInformerFactory
	cancel  context.CancelFunc
	stopped <-chan struct{}

	mu      sync.Mutex
	changes []Change
	wake    chan struct{}
}

func newObserver(ctx context.Context, client kubernetes.Interface) (*Observer, error) {
	watching, cancel := context.WithCancel(context.WithoutCancel(ctx))
	o := &Observer{factory: informers.NewSharedInformerFactory(client, 0), cancel: cancel, stopped: watching.Done(), wake: make(chan struct{})}

	// These are only cached.
	o.factory.Discovery().V1().EndpointSlices().Informer()

	core := o.factory.Core().V1()
	if err := o.watch(ctx,
		core.Pods().Informer(), core.Nodes().Informer(), core.Events().Informer(), core.PersistentVolumeClaims().Informer(),
		core.PersistentVolumes().Informer(),
		o.factory.Storage().V1().VolumeAttachments().Informer(), o.factory.Storage().V1().CSINodes().Informer(),
	); err != nil {
		cancel()
		return nil, err
	}
	return o, nil
}

// watch starts the informers of the factory, and records the changes of those that are given.
func (o *Observer) watch(ctx context.Context, recorded ...cache.SharedIndexInformer) error {
	for _, inf := range recorded {
		if _, err := inf.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    func(obj any) { o.record("added", nil, obj) },
			UpdateFunc: func(old, obj any) { o.record("updated", old, obj) },
			DeleteFunc: func(obj any) { o.record("deleted", obj, nil) },
		}); err != nil {
			return err
		}
	}

	o.factory.Start(o.stopped)
	for kind, ok := range o.factory.WaitForCacheSync(ctx.Done()) {
		if !ok {
			return fmt.Errorf("watching %v: %w", kind, ctx.Err())
		}
	}
	return nil
}

func (o *Observer) record(verb string, old, obj any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.changes = append(o.changes, Change{At: time.Now(), Verb: verb, Old: old, New: obj})
	close(o.wake)
	o.wake = make(chan struct{})
}

func (o *Observer) stop() {
	o.cancel()
	o.factory.Shutdown()
}

// Changes returns all changes so far.
func (o *Observer) Changes() []Change {
	o.mu.Lock()
	defer o.mu.Unlock()
	return append([]Change(nil), o.changes...)
}

// First returns the time of the first matching change at or after since.
func (o *Observer) First(since time.Time, match func(Change) bool) (time.Time, bool) {
	for _, c := range o.Changes() {
		if !c.At.Before(since) && match(c) {
			return c.At, true
		}
	}
	return time.Time{}, false
}

// pollInterval is for conditions that no watch covers, such as the content of a file.
const pollInterval = 25 * time.Millisecond

// Await waits until the condition is true. It checks after every observed change and every 25 ms.
func (r *Rig) Await(ctx context.Context, what string, condition func() bool) error {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		r.Observer.mu.Lock()
		wake := r.Observer.wake
		r.Observer.mu.Unlock()
		if condition() {
			return nil
		}
		select {
		case <-wake:
		case <-ticker.C:
		case <-r.Cluster.Done():
			return fmt.Errorf("waiting until %s: the control plane ended: %w", what, r.Cluster.Err())
		case <-ctx.Done():
			return fmt.Errorf("waiting until %s: %w", what, context.Cause(ctx))
		}
	}
}

// AwaitNodeReady waits until the node is Ready, has no not-ready taint and lists the driver in its
// CSINode.
func (r *Rig) AwaitNodeReady(ctx context.Context, name string) error {
	return r.Await(ctx, "node "+name+" is ready", func() bool {
		if !r.schedulable(name) {
			return false
		}
		if r.cfg.WithoutDriver {
			return true
		}
		csiNode, err := r.Observer.factory.Storage().V1().CSINodes().Lister().Get(name)
		return err == nil && slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == r.DriverName() })
	})
}

func (r *Rig) schedulable(name string) bool {
	node := r.Node(name)
	return node != nil && nodestate.Reported(node).Ready() && !HasTaint(node, v1.TaintNodeNotReady)
}

// Pod returns the cached pod, or nil.
func (r *Rig) Pod(namespace, name string) *v1.Pod {
	pod, err := r.Observer.factory.Core().V1().Pods().Lister().Pods(namespace).Get(name)
	if err != nil {
		return nil
	}
	return pod
}

// ReadyPods returns the cached pods with the labels that are ready and not being deleted.
func (r *Rig) ReadyPods(namespace string, with labels.Set) []*v1.Pod {
	pods, _ := r.Observer.factory.Core().V1().Pods().Lister().Pods(namespace).List(labels.SelectorFromSet(with)) // a cache does not fail
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool { return !podReady(pod) || pod.DeletionTimestamp != nil })
}

// Claim returns the cached PersistentVolumeClaim, or nil.
func (r *Rig) Claim(namespace, name string) *v1.PersistentVolumeClaim {
	claim, err := r.Observer.factory.Core().V1().PersistentVolumeClaims().Lister().PersistentVolumeClaims(namespace).Get(name)
	if err != nil {
		return nil
	}
	return claim
}

// PV returns the cached PersistentVolume, or nil.
func (r *Rig) PV(name string) *v1.PersistentVolume {
	pv, err := r.Observer.factory.Core().V1().PersistentVolumes().Lister().Get(name)
	if err != nil {
		return nil
	}
	return pv
}

// Node returns the cached Node, or nil.
func (r *Rig) Node(name string) *v1.Node {
	node, err := r.Observer.factory.Core().V1().Nodes().Lister().Get(name)
	if err != nil {
		return nil
	}
	return node
}

// Attachment returns the cached VolumeAttachment of a PersistentVolume on a node, or nil.
func (r *Rig) Attachment(pv, node string) *storagev1.VolumeAttachment {
	for _, obj := range r.Observer.factory.Storage().V1().VolumeAttachments().Informer().GetStore().List() {
		va := obj.(*storagev1.VolumeAttachment)
		if va.Spec.NodeName == node && va.Spec.Source.PersistentVolumeName != nil && *va.Spec.Source.PersistentVolumeName == pv {
			return va
		}
	}
	return nil
}

// AttachmentNamed returns the cached VolumeAttachment, or nil.
func (r *Rig) AttachmentNamed(name string) *storagev1.VolumeAttachment {
	va, err := r.Observer.factory.Storage().V1().VolumeAttachments().Lister().Get(name)
	if err != nil {
		return nil
	}
	return va
}

// EventsOf returns all events with the reason.
func (r *Rig) EventsOf(reason string) (found []*v1.Event) {
	for _, obj := range r.Observer.factory.Core().V1().Events().Informer().GetStore().List() {
		if e := obj.(*v1.Event); e.Reason == reason {
			found = append(found, e)
		}
	}
	return found
}

// Events returns the events on the named object that have one of the reasons.
func (r *Rig) Events(name string, reasons ...string) (found []*v1.Event) {
	for _, obj := range r.Observer.factory.Core().V1().Events().Informer().GetStore().List() {
		if e := obj.(*v1.Event); e.InvolvedObject.Name == name && slices.Contains(reasons, e.Reason) {
			found = append(found, e)
		}
	}
	return found
}

// HasEvent reports whether the named object has an event with the reason that contains text.
func (r *Rig) HasEvent(name, reason, text string) bool {
	return slices.ContainsFunc(r.Events(name, reason), func(e *v1.Event) bool { return strings.Contains(e.Message, text) })
}
