package nodestate

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"
	clocktesting "k8s.io/utils/clock/testing"
)

const testGrace = 20 * time.Second

var t0 = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// watched is Leases with a cache that the test fills. The API server has n1's Lease as of t0.
type watched struct {
	*Leases
	t     *testing.T
	store cache.Indexer
	clock *clocktesting.FakeClock
}

func newWatched(t *testing.T) watched {
	w := watched{t: t, store: cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil), clock: clocktesting.NewFakeClock(t0)}
	w.Leases = NewLeases(Config{Client: fake.NewClientset(leaseAt(t0)), Cache: NewLeaseCache(w.store), Clock: w.clock, Grace: testGrace})
	return w
}

func leaseAt(renewTime time.Time) *coordinationv1.Lease {
	return &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Namespace: v1.NamespaceNodeLease, Name: "n1"},
		Spec:       coordinationv1.LeaseSpec{RenewTime: &metav1.MicroTime{Time: renewTime}},
	}
}

func (w watched) cache(renewTime time.Time) {
	if err := w.store.Update(leaseAt(renewTime)); err != nil {
		w.t.Fatal(err)
	}
}

func (w watched) observe(renewTime, now time.Time) bool {
	w.cache(renewTime)
	return w.Sync("n1", now)
}

func TestLeases(t *testing.T) {
	l := newWatched(t)
	if l.observe(t0, t0); l.Fresh("n1", t0) {
		t.Fatal("fresh at first sight")
	}
	if l.observe(t0, t0.Add(time.Second)) || l.Fresh("n1", t0.Add(time.Second)) {
		t.Fatal("the same renewTime again counts as a renewal")
	}
	// The remote clock is an hour off; it does not matter.
	seen := t0.Add(10 * time.Second)
	if !l.observe(t0.Add(-time.Hour), seen) {
		t.Fatal("another renewTime is no renewal")
	}
	for after, want := range map[time.Duration]bool{0: true, testGrace: true, testGrace + 1: false} {
		if got := l.Fresh("n1", seen.Add(after)); got != want {
			t.Errorf("fresh after %v: %v, want %v", after, got, want)
		}
	}
	if err := l.store.Delete(leaseAt(t0)); err != nil {
		t.Fatal(err)
	}
	if l.Sync("n1", seen); l.Fresh("n1", seen) {
		t.Fatal("fresh without a Lease")
	}
	if l.Fresh("n2", seen) {
		t.Fatal("an unknown node is fresh")
	}
}

func TestRestEndsWithTheFirstNodeThatIsNotInTime(t *testing.T) {
	renewedAt := t0.Add(10 * time.Second)
	for name, change := range map[string]func(watched) error{
		"its Lease becomes late": func(w watched) error {
			w.clock.Step(testGrace)
			return nil
		},
		"its machine reads off": func(w watched) error {
			w.NoteReadsOff("n1", renewedAt, true)
			return nil
		},
		"its Lease is deleted": func(w watched) error { return w.store.Delete(leaseAt(renewedAt)) },
		"its Lease becomes shorter": func(w watched) error {
			lease := leaseAt(renewedAt)
			lease.Spec.LeaseDurationSeconds = new(int32(10))
			w.clock.Step(3 * time.Second)
			return w.store.Update(lease)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWatched(t)
			w.observe(t0, t0)
			w.clock.SetTime(renewedAt)
			w.observe(renewedAt, renewedAt)
			if nodes := w.NotRenewing(); len(nodes) > 0 {
				t.Fatalf("%v do not renew at rest", nodes)
			}

			if err := change(w); err != nil {
				t.Fatal(err)
			}
			w.Sync("n1", w.clock.Now())
			if len(w.NotRenewing()) != 1 {
				t.Error("the node still counts as renewing in time")
			}
		})
	}
}

func TestLateNodeIsNotHiddenByOneThatRenewedAfterIt(t *testing.T) {
	w := newWatched(t)
	w.record("n1", observation{at: t0.Add(-5 * time.Second), renewed: true, lateAfter: 12 * time.Second})
	w.record("n2", observation{at: t0, renewed: true, lateAfter: 12 * time.Second})
	if nodes := w.NotRenewing(); len(nodes) > 0 {
		t.Fatalf("%v do not renew at rest", nodes)
	}

	w.clock.Step(7 * time.Second)
	if nodes := w.NotRenewing(); !slices.Equal(nodes, []string{"n1"}) {
		t.Errorf("%v do not renew, want n1", nodes)
	}
}

func TestSyncIfAlive(t *testing.T) {
	for name, c := range map[string]struct {
		sightings    int
		after        time.Duration
		failed, want bool
	}{
		"in time":           {sightings: 2, after: testGrace - 1, want: true},
		"expired":           {sightings: 2, after: testGrace},
		"failed":            {sightings: 2, failed: true},
		"the first renewal": {sightings: 1},
	} {
		l := newWatched(t)
		for i := range c.sightings {
			l.observe(t0.Add(time.Duration(i)), t0)
		}
		if c.failed {
			l.markFailed("n1", failure{renewTime: t0})
		}
		l.clock.Step(c.after)
		l.cache(t0.Add(time.Hour))
		if got := l.SyncIfAlive("n1"); got != c.want {
			t.Errorf("%s: SyncIfAlive() = %t", name, got)
		}
		if left := l.Sync("n1", l.clock.Now()); left == c.want {
			t.Errorf("%s: the renewal was left to Sync: %t", name, left)
		}
	}
}

func TestWatchThatIsBehindFailsNoNode(t *testing.T) {
	l, old := newWatched(t), t0.Add(-time.Hour)
	l.observe(old, old)
	l.FindOverdue(t0)
	if _, err := l.Confirm(t.Context(), "n1"); !errors.Is(err, ErrNotYet) || !strings.Contains(err.Error(), "renews its Lease") {
		t.Errorf("a live Lease that is newer: %v", err)
	}
	for renewTime, want := range map[time.Time]bool{old: false, t0: true} {
		l.markFailed("n1", failure{renewTime: renewTime})
		if got, err := l.ReadFailed(t.Context(), "n1"); got != want || err != nil {
			t.Errorf("failed %v, %v, want %v", got, err, want)
		}
	}
}
