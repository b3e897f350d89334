package events

import (
	"maps"
	"sync"
	"time"
)

// RepeatAfter is when the event about a lasting state is repeated. By default the API server keeps
// an event for an hour.
const RepeatAfter = 30 * time.Minute

// Dedup remembers the last report about each key, so that a lasting state is not reported at every
// reconcile. The zero value is ready for concurrent use.
type Dedup[K, V comparable] struct {
	mu   sync.Mutex
	last map[K]report[V]
}

type report[V comparable] struct {
	value V
	at    time.Time
}

// Due reports whether value differs from the key's last report, or that report is older than
// RepeatAfter. If so, value becomes the last report.
func (d *Dedup[K, V]) Due(key K, value V, now time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if last, ok := d.last[key]; ok && last.value == value && now.Sub(last.at) < RepeatAfter {
		return false
	}
	if d.last == nil {
		d.last = map[K]report[V]{}
	}
	d.last[key] = report[V]{value, now}
	return true
}

// Changed is Due for reports that are never repeated.
func (d *Dedup[K, V]) Changed(key K, value V) bool { return d.Due(key, value, time.Time{}) }

// Last returns the key's last report.
func (d *Dedup[K, V]) Last(key K) (value V, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	last, ok := d.last[key]
	return last.value, ok
}

// Forget drops the key's last report, and reports whether there was one.
func (d *Dedup[K, V]) Forget(key K) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, ok := d.last[key]
	delete(d.last, key)
	return ok
}

// ForgetFunc drops the keys for which forget is true. forget must not call d.
func (d *Dedup[K, V]) ForgetFunc(forget func(K, V) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.last, func(key K, last report[V]) bool { return forget(key, last.value) })
}
