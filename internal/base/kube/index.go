package kube

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"
	"strings"
	"sync"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// buckets makes a lookup among 50,000 objects compare 50 of them.
const buckets = 1024

// sharedIndex begins the names of the indexes that this package defines.
const sharedIndex = "ha-sidecar/shared/"

// addingIndex is needed because GetIndexers returns the map that AddIndexers writes to.
var addingIndex sync.Mutex

// Index finds the cached objects that have a key.
type Index[T any] func(key string) []*T

// NewIndex adds an index to an informer. A name that is in use is an error, because that index may
// have other keys. Only the indexes that this package defines are shared.
func NewIndex[T any](informer cache.SharedIndexInformer, name string, keys func(*T) []string) (Index[T], error) {
	addingIndex.Lock()
	defer addingIndex.Unlock()
	indexer := informer.GetIndexer()
	if !strings.HasPrefix(name, sharedIndex) || indexer.GetIndexers()[name] == nil {
		err := informer.AddIndexers(cache.Indexers{name: func(obj any) ([]string, error) {
			if typed, ok := obj.(*T); ok {
				return keys(typed), nil
			}
			return nil, nil
		}})
		if err != nil {
			return nil, fmt.Errorf("adding index %s: %w", name, err)
		}
	}
	return func(key string) []*T {
		objects, _ := indexer.ByIndex(name, key) // it fails only for an index that does not exist
		found := make([]*T, len(objects))
		for i, obj := range objects {
			found[i] = obj.(*T)
		}
		return found
	}, nil
}

// NewCompactIndex is NewIndex for keys that mostly have one object each. client-go keeps a set of
// 300 bytes for each key, so here many keys share one, and a lookup is slower.
func NewCompactIndex[T any](informer cache.SharedIndexInformer, name string, keys func(*T) []string) (Index[T], error) {
	inBucket, err := NewIndex(informer, name, func(obj *T) (in []string) {
		for _, key := range keys(obj) {
			in = append(in, bucket(key))
		}
		return in
	})
	if err != nil {
		return nil, err
	}
	return func(key string) []*T {
		return slices.DeleteFunc(inBucket(bucket(key)), func(obj *T) bool { return !slices.Contains(keys(obj), key) })
	}, nil
}

var seed = maphash.MakeSeed()

func bucket(key string) string { return strconv.FormatUint(maphash.String(seed, key)%buckets, 36) }

// PodsByClaim indexes pods by the "namespace/name" of their claims.
func PodsByClaim(informer cache.SharedIndexInformer) (Index[v1.Pod], error) {
	return NewCompactIndex(informer, sharedIndex+"claim", func(pod *v1.Pod) (keys []string) {
		for _, claim := range ClaimNames(pod) {
			keys = append(keys, pod.Namespace+"/"+claim)
		}
		return keys
	})
}

// PodsByNode indexes pods by the name of their node, which is "" for those without one. It omits finished
// pods unless they are being deleted, which can keep their successors from being created.
func PodsByNode(informer cache.SharedIndexInformer) (Index[v1.Pod], error) {
	return NewIndex(informer, sharedIndex+"node", func(pod *v1.Pod) []string {
		if Finished(pod) && pod.DeletionTimestamp == nil && !IsMarkedForDeletion(pod) {
			return nil
		}
		return []string{pod.Spec.NodeName}
	})
}

// AttachmentsByNode indexes the VolumeAttachments of all drivers by the name of their node.
func AttachmentsByNode(informer cache.SharedIndexInformer) (Index[storagev1.VolumeAttachment], error) {
	return NewIndex(informer, sharedIndex+"node", func(va *storagev1.VolumeAttachment) []string { return []string{va.Spec.NodeName} })
}

// AttachmentsBySource indexes the VolumeAttachments of all drivers by the name of their
// PersistentVolume, or by the volume.UniqueName of their inline volume.
func AttachmentsBySource(informer cache.SharedIndexInformer) (Index[storagev1.VolumeAttachment], error) {
	return NewCompactIndex(informer, sharedIndex+"source", func(va *storagev1.VolumeAttachment) []string {
		switch source := va.Spec.Source; {
		case source.PersistentVolumeName != nil:
			return []string{*source.PersistentVolumeName}
		case source.InlineVolumeSpec != nil && source.InlineVolumeSpec.CSI != nil:
			csi := source.InlineVolumeSpec.CSI
			return []string{string(volume.UniqueName(csi.Driver, volume.Handle(csi.VolumeHandle)))}
		default:
			return nil
		}
	})
}
