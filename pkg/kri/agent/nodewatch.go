package agent

import (
	"context"
	"sync"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"
)

// nodeWatch watches the agent's own Node.
type nodeWatch struct {
	informer cache.SharedIndexInformer
	name     string
	onGone   func()
	// onFirst is called when the Node is first seen, which decides whether leftover mounts are reported.
	onFirst func()

	mu      sync.Mutex
	node    *v1.Node
	changed chan struct{}
}

func newNodeWatch(cfg *Config, onGone, onFirst func()) *nodeWatch {
	informer := coreinformers.NewFilteredNodeInformer(cfg.Client, 0, cache.Indexers{},
		func(o *metav1.ListOptions) {
			o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, cfg.Name).String()
		})
	return &nodeWatch{informer: informer, name: cfg.Name, onGone: onGone, onFirst: onFirst, changed: make(chan struct{})}
}

// Run watches until ctx ends.
func (w *nodeWatch) Run(ctx context.Context) error {
	_, err := w.informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    w.set,
		UpdateFunc: func(_, obj any) { w.set(obj) },
		DeleteFunc: func(any) { w.onGone() },
	})
	if err != nil {
		return err
	}
	w.informer.RunWithContext(ctx)
	return nil
}

// Node returns the latest Node, and a channel that is closed on the next update.
func (w *nodeWatch) Node() (*v1.Node, <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node, w.changed
}

// unreachable reports whether kube-controller-manager has set Ready to Unknown.
func (w *nodeWatch) unreachable() bool {
	node, _ := w.Node()
	return node != nil && readiness(node) == v1.ConditionUnknown
}

func (w *nodeWatch) set(obj any) {
	node, ok := obj.(*v1.Node)
	if !ok || node.Name != w.name {
		return
	}
	w.mu.Lock()
	first := w.node == nil
	w.node = node
	close(w.changed)
	w.changed = make(chan struct{})
	w.mu.Unlock()
	if first {
		w.onFirst()
	}
}
