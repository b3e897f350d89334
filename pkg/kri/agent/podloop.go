package agent

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// podLoop runs one worker per UID for the pods bound to the node, and cleans up pods without a worker.
type podLoop struct {
	cfg        *Config
	provider   kri.PodProvider
	reasons    *kri.ReasonCache
	informer   cache.SharedIndexInformer
	cleanupDue chan struct{} // cap 1: housekeeping is due

	mu      sync.Mutex
	workers map[types.UID]*worker
	start   func(*worker) // nil before Run and once Run is ending
}

func newPodLoop(cfg *Config, provider kri.PodProvider) *podLoop {
	informer := coreinformers.NewFilteredPodInformer(cfg.Client, metav1.NamespaceAll, 0, cache.Indexers{},
		func(o *metav1.ListOptions) {
			o.FieldSelector = fields.OneTermEqualSelector("spec.nodeName", cfg.Name).String()
		})
	return &podLoop{
		cfg: cfg, provider: provider, reasons: kri.NewReasonCache(), informer: informer,
		cleanupDue: make(chan struct{}, 1), workers: map[types.UID]*worker{},
	}
}

// Run works until ctx ends and waits for its workers. It stops no pod.
func (l *podLoop) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l.mu.Lock()
	l.start = func(w *worker) { wg.Go(func() { w.run(ctx) }) }
	l.mu.Unlock()
	defer func() { // Before wg.Wait: no worker is added from here on.
		l.mu.Lock()
		l.start = nil
		l.mu.Unlock()
		cancel()
	}()
	if _, err := l.informer.AddEventHandler(kube.OnChange(l.onChange)); err != nil {
		return fmt.Errorf("watching pods: %w", err)
	}
	wg.Go(func() { l.informer.RunWithContext(ctx) })
	if !cache.WaitForCacheSync(ctx.Done(), l.informer.HasSynced) {
		return nil // ctx ended.
	}
	l.housekeeping(ctx)
	return nil
}

func (l *podLoop) onChange(before, pod *v1.Pod) {
	if pod == nil {
		l.onDelete(before)
		return
	}
	if pod.Spec.NodeName != l.cfg.Name {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	// A new UID under the same name means that the old pod is gone, even if its deletion was missed.
	for uid, w := range l.workers {
		if uid != pod.UID && w.named(pod) {
			w.podGone()
		}
	}
	w, ok := l.workers[pod.UID]
	if !ok {
		if l.start == nil {
			return
		}
		w = newWorker(l, pod)
		l.workers[pod.UID] = w
		l.start(w)
	}
	w.update(pod)
}

func (l *podLoop) onDelete(pod *v1.Pod) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w, ok := l.workers[pod.UID]; ok {
		w.podGone()
	}
	trigger(l.cleanupDue)
}

func (l *podLoop) podChanged(uid types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w, ok := l.workers[uid]; ok {
		trigger(w.wake)
	}
}

// done removes a worker whose pod is gone and stopped.
func (l *podLoop) done(w *worker) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.workers, w.uid)
	trigger(l.cleanupDue)
}

// housekeeping cleans up until ctx ends. A kill that hangs here delays only pods without a worker.
func (l *podLoop) housekeeping(ctx context.Context) {
	for ctx.Err() == nil {
		if err := l.cleanup(ctx); err != nil && ctx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Housekeeping failed")
		}
		timer := l.cfg.Clock.NewTimer(l.cfg.HousekeepingInterval)
		select {
		case <-ctx.Done():
		case <-timer.C():
		case <-l.cleanupDue:
		}
		timer.Stop()
	}
}

func (l *podLoop) cleanup(ctx context.Context) error {
	// List the provider's pods first: any that should run then appears among the workers or objects read
	// below, and a pod deleted meanwhile still has its worker.
	found, err := l.provider.GetPods(ctx, true)
	if err != nil {
		return fmt.Errorf("listing the provider's pods: %w", err)
	}
	busy := map[types.UID]sets.Empty{}
	l.mu.Lock()
	for uid := range l.workers {
		busy[uid] = sets.Empty{}
	}
	l.mu.Unlock()
	var pods []*v1.Pod
	for _, obj := range l.informer.GetStore().List() {
		if pod, ok := obj.(*v1.Pod); ok {
			pods = append(pods, pod)
		}
	}
	return l.provider.CleanupPods(ctx, pods, found, busy)
}

// snapshot lists the workers' pods.
func (l *podLoop) snapshot() []workerState {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]workerState, 0, len(l.workers))
	for _, w := range l.workers {
		out = append(out, w.state())
	}
	return out
}

// observe returns the state of a pod's containers. A provider may have none for a pod that it
// does not know.
func (l *podLoop) observe(ctx context.Context, pod *v1.Pod) (*container.PodStatus, error) {
	seen, err := l.provider.GetPodStatus(ctx, pod)
	if err != nil {
		return nil, fmt.Errorf("getting the status of pod %s: %w", klog.KObj(pod), err)
	}
	return cmp.Or(seen, &container.PodStatus{ID: pod.UID, Name: pod.Name, Namespace: pod.Namespace}), nil
}
