package health

import (
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
)

// kind of object that an item of the inbox names.
type kind string

const (
	kindPV      kind = "pv"
	kindClaim   kind = "pvc"
	kindPod     kind = "pod"
	kindVA      kind = "va"
	kindCSINode kind = "csinode"
	kindLease   kind = "lease"
	kindNode    kind = "node"
)

// item names an object that changed; the event loop looks it up.
type item struct {
	kind      kind
	namespace string
	name      string
}

// inbox carries items from the informers' handlers to the event loop. It never
// blocks the handler, and holds an item once however often it is put.
type inbox struct {
	ready chan struct{}

	mu    sync.Mutex
	items []item
	held  sets.Set[item]
}

func newInbox() *inbox {
	return &inbox{ready: make(chan struct{}, 1), held: sets.Set[item]{}}
}

func (b *inbox) put(i item) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held.Has(i) {
		return
	}
	b.held.Insert(i)
	b.items = append(b.items, i)
	select {
	case b.ready <- struct{}{}:
	default:
	}
}

// take empties the inbox, in the order of arrival.
func (b *inbox) take() []item {
	b.mu.Lock()
	defer b.mu.Unlock()
	items := b.items
	// A cleared map would stay as large as it was at the start, with all objects in it.
	b.items, b.held = nil, sets.Set[item]{}
	return items
}
