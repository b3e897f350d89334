package kri

import (
	"sync"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/lru"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/container"
)

// maxReasonEntries bounds the cache, because entries outlive their pods.
const maxReasonEntries = 1000

// ReasonItem is why a container could not be started.
type ReasonItem struct {
	// Err is shown as the reason of the waiting container, so its text is a
	// CamelCase word.
	Err error
	// Message is a human-readable explanation.
	Message string
}

type reasonKey struct {
	uid  types.UID
	name string
}

// ReasonCache remembers, per pod UID and container name, why the latest attempt
// to start the container failed. It is best effort: it lives in memory and
// forgets the least recently used of more than 1000 entries. It is safe for
// concurrent use.
type ReasonCache struct {
	once    sync.Once
	entries *lru.Cache // reasonKey to ReasonItem
}

// NewReasonCache returns an empty cache.
func NewReasonCache() *ReasonCache { return &ReasonCache{} }

func (c *ReasonCache) cache() *lru.Cache {
	c.once.Do(func() { c.entries = lru.New(maxReasonEntries) })
	return c.entries
}

// Update records the outcome of one SyncPod. Only StartContainer results that name their container count:
// a failure is stored, and a success clears it.
func (c *ReasonCache) Update(uid types.UID, result container.PodSyncResult) {
	for _, r := range result.SyncResults {
		if r == nil || r.Action != container.StartContainer {
			continue
		}
		name, ok := r.Target.(string)
		if !ok {
			continue
		}
		if r.Error == nil {
			c.Remove(uid, name)
			continue
		}
		c.cache().Add(reasonKey{uid, name}, ReasonItem{Err: r.Error, Message: r.Message})
	}
}

// Get returns a copy of the container's entry, if it has one.
func (c *ReasonCache) Get(uid types.UID, name string) (*ReasonItem, bool) {
	value, ok := c.cache().Get(reasonKey{uid, name})
	if !ok {
		return nil, false
	}
	return new(value.(ReasonItem)), true
}

// Remove forgets the container.
func (c *ReasonCache) Remove(uid types.UID, name string) { c.cache().Remove(reasonKey{uid, name}) }
