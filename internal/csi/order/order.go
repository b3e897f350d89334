// Package order decides which calls to the driver may run on one volume at the same time. See docs/adr/0040.
//
// It knows only the calls of this process. Publishes and unpublishes are ordered among themselves by pkg/attach, which
// keeps a volume to one writer.
package order

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Kind is a kind of call. Its value names the call in a sentence.
type Kind string

// The kinds of calls.
const (
	// Publish is the publish of a volume that no node has.
	Publish   Kind = "an attach"
	Unpublish Kind = "a detach"
	// Fence is any unpublish of a failover.
	Fence Kind = "a fence"
	// Change is an online expansion or a modification.
	Change        Kind = "an expansion or modification"
	ExpandOffline Kind = "an offline expansion"
	// AwaitUnpublish is no call, but an offline expansion that comes before the next publish.
	AwaitUnpublish Kind = "a pending offline expansion"
	// Copy is a snapshot or a clone.
	Copy   Kind = "a snapshot or clone"
	Delete Kind = "a deletion"
)

// waitsFor lists the calls that keep a call from beginning. A Fence waits for none.
var waitsFor = map[Kind][]Kind{
	Publish:       {ExpandOffline, AwaitUnpublish},
	Unpublish:     {Copy},
	Change:        {Fence, Delete},
	ExpandOffline: {Publish, Unpublish, Fence, Delete},
	Copy:          {Unpublish, Fence, Delete},
	Delete:        {Change, ExpandOffline, Copy},
}

// Call is a call that wants to begin.
type Call struct {
	Kind    Kind
	Volumes []volume.Handle
	// Node tells apart the publishes and unpublishes of one volume, each of which has its own limit.
	Node string
	// Wake is called once when a refused call should try again. For AwaitUnpublish it is called after each
	// unpublish. It must not block.
	Wake func()
	// Interrupt, if set, is called when a fence of one of the volumes begins. It must not block.
	Interrupt func()
}

// Busy is the error of a call that must wait.
type Busy struct {
	Volume volume.Handle
	With   Kind
	// Left is the time until the call may begin regardless, or 0 if it has no limit.
	Left time.Duration
}

// Error names the other call.
func (b *Busy) Error() string { return fmt.Sprintf("waiting for %s of volume %s", b.With, b.Volume) }

// Outcome implements volume.Outcomer.
func (*Busy) Outcome() volume.Outcome { return volume.OutcomeRetry }

// Table has the calls in flight. A nil Table lets every call begin.
type Table struct {
	limits  map[Kind]time.Duration
	mu      sync.Mutex
	volumes map[volume.Handle]*entry
}

// entry exists while a volume has calls in flight.
type entry struct {
	running []*running
	// since is when a call with a limit was first refused.
	since map[limited]time.Time
}

// running is a call in flight, and the calls that wait for its end.
type running struct {
	Call
	waiters []func()
}

type limited struct {
	kind Kind
	node string
}

// New returns a Table in which the kinds in limits wait at most that long.
func New(limits map[Kind]time.Duration) *Table {
	return &Table{limits: maps.Clone(limits), volumes: map[volume.Handle]*entry{}}
}

// Begin records a call until end is called, or says why the call must wait.
func (t *Table) Begin(call Call) (end func(), busy *Busy) {
	if t == nil {
		return func() {}, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range call.Volumes {
		if busy := t.refuse(call, h); busy != nil {
			return nil, busy
		}
	}

	begun := &running{Call: call}
	for _, h := range call.Volumes {
		e := t.volumes[h]
		if e == nil {
			e = &entry{since: map[limited]time.Time{}}
			t.volumes[h] = e
		}
		for _, other := range e.running {
			if call.Kind == Fence && other.Interrupt != nil {
				other.Interrupt()
			}
		}
		delete(e.since, limited{call.Kind, call.Node})
		e.running = append(e.running, begun)
	}

	return sync.OnceFunc(func() {
		for _, wake := range t.remove(begun) {
			wake()
		}
	}), nil
}

// refuse registers the call as a waiter if it must wait for the volume.
func (t *Table) refuse(call Call, h volume.Handle) *Busy {
	e := t.volumes[h]
	if e == nil {
		return nil
	}
	at := slices.IndexFunc(e.running, func(other *running) bool { return slices.Contains(waitsFor[call.Kind], other.Kind) })
	if at < 0 {
		return nil
	}
	busy := &Busy{Volume: h, With: e.running[at].Kind}

	// A call with a limit begins regardless once that much time has passed since its first refusal.
	if limit, ok := t.limits[call.Kind]; ok {
		key := limited{call.Kind, call.Node}
		if e.since[key].IsZero() {
			e.since[key] = time.Now()
		}
		busy.Left = limit - time.Since(e.since[key])
		if busy.Left <= 0 {
			return nil
		}
	}

	e.running[at].waiters = append(e.running[at].waiters, call.Wake)
	return busy
}

// remove forgets a call, and returns the functions to wake.
func (t *Table) remove(call *running) []func() {
	t.mu.Lock()
	defer t.mu.Unlock()
	wake := call.waiters
	unpublished := call.Kind == Unpublish || call.Kind == Fence
	for _, h := range call.Volumes {
		e := t.volumes[h]
		if e == nil {
			continue // the call names the volume twice
		}
		e.running = slices.DeleteFunc(e.running, func(other *running) bool { return other == call })
		for _, other := range e.running {
			if other.Kind == AwaitUnpublish && unpublished {
				wake = append(wake, other.Wake)
			}
		}
		if len(e.running) == 0 {
			delete(t.volumes, h)
		}
	}
	return wake
}

// Await is Begin for a caller that can block. After timeout, or when ctx ends, the error is *Busy.
func (t *Table) Await(ctx context.Context, timeout time.Duration, kind Kind, h volume.Handle) (end func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		woken := make(chan struct{})
		end, busy := t.Begin(Call{Kind: kind, Volumes: []volume.Handle{h}, Wake: func() { close(woken) }})
		if busy == nil {
			return end, nil
		}
		select {
		case <-woken:
		case <-ctx.Done():
			return nil, busy
		}
	}
}
