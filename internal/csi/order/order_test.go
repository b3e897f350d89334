package order

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const limit = time.Minute

var kinds = []Kind{Publish, Unpublish, Fence, Change, ExpandOffline, AwaitUnpublish, Copy, Delete}

// waits is the expected order. Row and column are in the order of kinds, and x means that the row waits for the column.
var waits = map[Kind]string{
	Publish:        "....xx..",
	Unpublish:      "......x.",
	Fence:          "........",
	Change:         "..x....x",
	ExpandOffline:  "xxx....x",
	AwaitUnpublish: "........",
	Copy:           ".xx....x",
	Delete:         "...xx.x.",
}

func mustWait(kind, running Kind) bool { return waits[kind][slices.Index(kinds, running)] == 'x' }

// caller is a call, and what has happened to it.
type caller struct {
	Call
	end                func()
	busy               *Busy
	woken, interrupted int
}

func begin(table *Table, kind Kind, volumes ...volume.Handle) *caller {
	c := &caller{}
	c.Call = Call{Kind: kind, Volumes: volumes, Wake: func() { c.woken++ }, Interrupt: func() { c.interrupted++ }}
	return c.try(table)
}

func (c *caller) try(table *Table) *caller {
	c.end, c.busy = table.Begin(c.Call)
	return c
}

func TestWhichCallWaitsForWhich(t *testing.T) {
	for _, running := range kinds {
		for _, kind := range kinds {
			table := New(nil)
			begin(table, running, "a")
			if c := begin(table, kind, "b"); c.busy != nil {
				t.Errorf("%s waits for %s of another volume", kind, running)
			}
			if c := begin(table, kind, "a"); (c.busy != nil) != mustWait(kind, running) {
				t.Errorf("%s during %s: %v", kind, running, c.busy)
			}
		}
	}
}

func TestNilTableRefusesNothing(t *testing.T) {
	first := begin(nil, Copy, "a")
	if second := begin(nil, Delete, "a"); first.busy != nil || second.busy != nil {
		t.Errorf("refused: %v, %v", first.busy, second.busy)
	}
	first.end()
}

func TestOnlyAFenceInterrupts(t *testing.T) {
	for _, kind := range kinds {
		table := New(map[Kind]time.Duration{Unpublish: 0})
		group, other := begin(table, Copy, "a", "b"), begin(table, Copy, "c")
		begin(table, kind, "b")
		if (group.interrupted == 1) != (kind == Fence) || other.interrupted != 0 {
			t.Errorf("%s interrupts its volume's call %d times, and another %d times", kind, group.interrupted, other.interrupted)
		}
	}
}

func TestRefusedGroupReservesNoVolume(t *testing.T) {
	table := New(nil)
	begin(table, Unpublish, "b")
	if group := begin(table, Copy, "a", "b"); group.busy == nil || group.busy.Volume != "b" || group.busy.With != Unpublish {
		t.Fatalf("the group: %v", group.busy)
	}
	if c := begin(table, Delete, "a"); c.busy != nil {
		t.Error(c.busy)
	}
}

// A caller that ends one of its own calls would otherwise wake itself for ever.
func TestWaiterIsWokenOnlyByTheCallThatItWaitsFor(t *testing.T) {
	table := New(nil)
	unpublish, unrelated := begin(table, Unpublish, "a"), begin(table, Change, "a")
	waiter := begin(table, Copy, "a")
	if unrelated.end(); waiter.woken != 0 {
		t.Error("woken by an unrelated call")
	}
	unpublish.end()
	if unpublish.end(); waiter.woken != 1 {
		t.Errorf("woken %d times", waiter.woken)
	}
}

func TestReservationIsWokenByEachUnpublish(t *testing.T) {
	table := New(nil)
	reservation := begin(table, AwaitUnpublish, "a")
	for _, kind := range []Kind{Unpublish, Change, Fence, Copy} {
		begin(table, kind, "a").end()
	}
	if reservation.woken != 2 {
		t.Errorf("woken %d times, want 2", reservation.woken)
	}
}

func TestLimitCountsFromTheFirstRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := New(map[Kind]time.Duration{Unpublish: limit})
		first := begin(table, Copy, "a")
		waiter := begin(table, Unpublish, "a")
		time.Sleep(limit / 4)
		begin(table, Copy, "a")
		first.end()
		if busy := waiter.try(table).busy; busy == nil || busy.Left != limit*3/4 {
			t.Fatalf("after a quarter of the limit: %#v", busy)
		}
		time.Sleep(waiter.busy.Left)
		if waiter.try(table).busy != nil {
			t.Fatal("it waits beyond the limit")
		}
		waiter.end()
		if busy := waiter.try(table).busy; busy == nil || busy.Left != limit {
			t.Errorf("the next one: %#v", busy)
		}
	})
}

func TestEachNodeWaitsOneLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := New(map[Kind]time.Duration{Unpublish: limit})
		begin(table, Copy, "a")
		for _, waiting := range []bool{true, false} {
			for _, node := range []string{"n1", "n2"} {
				if _, busy := table.Begin(Call{Kind: Unpublish, Volumes: []volume.Handle{"a"}, Node: node}); (busy != nil) != waiting {
					t.Errorf("node %s: %#v, want waiting %v", node, busy, waiting)
				}
			}
			time.Sleep(limit)
		}
	})
}

func TestAwait(t *testing.T) {
	for name, c := range map[string]struct {
		other, caller, took time.Duration
		refused             bool
	}{
		"the other call ends": {other: time.Second, caller: time.Hour, took: time.Second},
		"the timeout ends":    {other: time.Hour, caller: time.Hour, took: limit, refused: true},
		"the caller ends":     {other: time.Hour, caller: time.Second, took: time.Second, refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table, began := New(nil), time.Now()
				first, second := begin(table, Change, "a"), begin(table, Copy, "a")
				time.AfterFunc(c.other/2, first.end)
				time.AfterFunc(c.other, second.end)
				ctx, cancel := context.WithTimeout(t.Context(), c.caller)
				defer cancel()
				_, err := table.Await(ctx, limit, Delete, "a")
				_, busy := errors.AsType[*Busy](err)
				if busy != c.refused || time.Since(began) != c.took || busy && volume.OutcomeOf(err) != volume.OutcomeRetry {
					t.Errorf("error %v after %v", err, time.Since(began))
				}
			})
		})
	}
}

// A refused call tries again only when it is woken, so a lost wake-up leaves it waiting.
func TestRandomCallsKeepTheOrderAndAllBegin(t *testing.T) {
	for seed := range uint64(200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			random, table := rand.New(rand.NewPCG(seed, 0)), New(nil)
			handle := func() volume.Handle { return volume.Handle(fmt.Sprint(random.IntN(3))) }
			var running, waiting []*caller
			sort := func(c *caller) {
				blocked := slices.ContainsFunc(running, func(other *caller) bool {
					return mustWait(c.Kind, other.Kind) && slices.ContainsFunc(c.Volumes, func(h volume.Handle) bool { return slices.Contains(other.Volumes, h) })
				})
				if blocked != (c.busy != nil) {
					t.Fatalf("%s of %v: %v, want waiting %v", c.Kind, c.Volumes, c.busy, blocked)
				}
				if c.woken = 0; blocked {
					waiting = append(waiting, c)
				} else {
					running = append(running, c)
				}
			}
			for step := 0; step < 100 || len(running) > 0; step++ {
				if len(running) == 0 || step < 100 && random.IntN(5) < 3 {
					sort(begin(table, kinds[random.IntN(len(kinds))], []volume.Handle{handle(), handle()}[:1+random.IntN(2)]...))
					continue
				}
				at := random.IntN(len(running))
				running[at].end()
				running = slices.Delete(running, at, at+1)
				for _, c := range slices.Clone(waiting) {
					if c.woken > 0 {
						waiting = slices.DeleteFunc(waiting, func(other *caller) bool { return other == c })
						sort(c.try(table))
					}
				}
			}
			if len(waiting) > 0 || len(table.volumes) > 0 {
				t.Errorf("%d calls still wait, and the table has %d volumes", len(waiting), len(table.volumes))
			}
		})
	}
}
