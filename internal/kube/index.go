package kube

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"

	"k8s.io/client-go/tools/cache"
)

// buckets makes a lookup among 50,000 objects compare 50 of them.
const buckets = 1024

// Index is an index of an informer for keys that mostly have one object each. client-go keeps a
// set of 300 bytes for each key, so here many keys share one.
type Index struct {
	indexer cache.Indexer
	name    string
	keys    cache.IndexFunc
}

// NewIndex adds an index to an informer.
func NewIndex(informer cache.SharedIndexInformer, name string, keys cache.IndexFunc) (Index, error) {
	err := informer.AddIndexers(cache.Indexers{name: func(obj any) (in []string, _ error) {
		all, err := keys(obj)
		for _, key := range all {
			in = append(in, bucket(key))
		}
		return in, err
	}})
	if err != nil {
		return Index{}, fmt.Errorf("adding index %s: %w", name, err)
	}
	return Index{informer.GetIndexer(), name, keys}, nil
}

// Get lists the objects with a key.
func (x Index) Get(key string) ([]any, error) {
	objects, err := x.indexer.ByIndex(x.name, bucket(key))
	return slices.DeleteFunc(objects, func(obj any) bool {
		keys, _ := x.keys(obj) // it succeeded when the object was stored
		return !slices.Contains(keys, key)
	}), err
}

func bucket(key string) string { return strconv.FormatUint(maphash.String(seed, key)%buckets, 36) }
