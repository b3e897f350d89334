// Package kubecache makes informers whose caches are small. It names alpha fields of the Kubernetes API, which change
// between releases of client-go, so no package in pkg/ may import it.
package kubecache

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	coordinationinformers "k8s.io/client-go/informers/coordination/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

// NewInformers returns the process's informer factory. It never resyncs: delayed work has its own
// timers.
func NewInformers(client kubernetes.Interface) informers.SharedInformerFactory {
	return informers.NewSharedInformerFactoryWithOptions(client, 0, informers.WithTransform(NewTransform()))
}

// NewTransform returns the function that shrinks objects before they are cached.
func NewTransform() cache.TransformFunc {
	var in interner
	return func(obj any) (any, error) {
		// An informer passes the objects of its first list twice. By the second time they share
		// parts with others and must not be written to. An empty list, which decoding never
		// yields, marks them.
		object, ok := obj.(metav1.Object)
		if !ok {
			return obj, nil
		}
		if fields := object.GetManagedFields(); fields != nil && len(fields) == 0 {
			return obj, nil
		}
		obj, err := Trim(obj)
		in.intern(obj)
		object.SetManagedFields([]metav1.ManagedFieldsEntry{})
		return obj, err
	}
}

// NewLeaseInformer watches the heartbeats of nodes and no other lease.
func NewLeaseInformer(client kubernetes.Interface) (cache.SharedIndexInformer, error) {
	return withTrim(coordinationinformers.NewLeaseInformer(client, v1.NamespaceNodeLease, 0, cache.Indexers{}))
}

// NewElectionInformer watches the Leases of all namespaces, except the heartbeats of nodes.
func NewElectionInformer(client kubernetes.Interface) (cache.SharedIndexInformer, error) {
	return withTrim(coordinationinformers.NewFilteredLeaseInformer(client, metav1.NamespaceAll, 0, cache.Indexers{}, func(o *metav1.ListOptions) {
		o.FieldSelector = "metadata.namespace!=" + v1.NamespaceNodeLease
	}))
}

func withTrim(informer cache.SharedIndexInformer) (cache.SharedIndexInformer, error) {
	if err := informer.SetTransform(Trim); err != nil {
		return nil, fmt.Errorf("setting the transform of an informer: %w", err)
	}
	return informer, nil
}
