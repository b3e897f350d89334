package kube

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// ServedVersion returns the first of the versions in which the API server has all the resources of a group, or "".
// It needs no permission. discovery is the REST client of a discovery client.
func ServedVersion(ctx context.Context, discovery rest.Interface, group string, versions []string, resources ...string) (string, error) {
	for _, version := range versions {
		var served metav1.APIResourceList
		if err := discovery.Get().AbsPath("/apis", group, version).Do(ctx).Into(&served); err != nil && !apierrors.IsNotFound(err) {
			return "", fmt.Errorf("listing the resources of %s/%s: %w", group, version, err)
		}
		missing := func(name string) bool {
			return !slices.ContainsFunc(served.APIResources, func(r metav1.APIResource) bool { return r.Name == name })
		}
		if !slices.ContainsFunc(resources, missing) {
			return version, nil
		}
	}
	return "", nil
}

// NewDynamicInformer watches a cluster-scoped resource whose version is known only at run time, and caches what convert
// makes of each object. selector is a label selector, and may be empty.
func NewDynamicInformer[T metav1.Object](client dynamic.Interface, resource schema.GroupVersionResource, selector string, convert func(*unstructured.Unstructured) (T, error)) cache.SharedIndexInformer {
	informer := cache.NewSharedIndexInformerWithOptions(cache.ToListWatcherWithWatchListSemantics(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.LabelSelector = selector
			return client.Resource(resource).List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.LabelSelector = selector
			return client.Resource(resource).Watch(ctx, o)
		},
	}, client), &unstructured.Unstructured{}, cache.SharedIndexInformerOptions{Indexers: cache.Indexers{}, ObjectDescription: resource.String()})
	_ = informer.SetTransform(func(obj any) (any, error) { // it fails only once the informer runs
		if u, ok := obj.(*unstructured.Unstructured); ok {
			return convert(u)
		}
		return obj, nil
	})
	return informer
}

// Decode converts an object of the dynamic client, without its managed fields.
func Decode[T any](u *unstructured.Unstructured) (*T, error) {
	u.SetManagedFields(nil)
	typed := new(T)
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, typed); err != nil {
		return nil, fmt.Errorf("decoding %s %s: %w", u.GetKind(), u.GetName(), err)
	}
	return typed, nil
}
