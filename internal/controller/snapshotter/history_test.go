package snapshotter_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var (
	histories = flag.Int("histories", 20, "how many histories TestRandomFaults plays")
	firstSeed = flag.Int("first", 1, "the seed of the first history")
)

const (
	// maxLatency is the longest time that an answer of the API server takes.
	maxLatency = 300 * time.Millisecond
	// faultsLast is how long the API server and the driver misbehave.
	faultsLast = 4 * time.Minute
)

// history is a world with random faults. A seed decides the users' steps, but not the order of goroutines.
type history struct {
	*world
	// crashes: leaders crash. Otherwise snapshot-controller's cache is stale; both at once can lose a request.
	crashes bool

	mu   sync.Mutex
	rand *rand.Rand
	// working has the names for which the leader's driver still works on a call that has timed out.
	working map[string]bool
	// deletable is until when a call may delete each snapshot.
	deletable map[string]time.Time
}

func TestRandomFaults(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { run(t, singles, func(f fixture) { play(f.world, uint64(seed)) }) })
	}
}

func play(w *world, seed uint64) {
	dice := rand.New(rand.NewPCG(seed, 0))
	h := &history{world: w, crashes: seed%2 == 0, rand: rand.New(rand.NewPCG(seed, 1)), working: map[string]bool{}, deletable: map[string]time.Time{}}
	fixture{w, groups}.addClass("class", object{"tier": "cold"})
	w.lag, w.cfg.Capabilities = upTo(dice, 10*time.Second), can(dice.IntN(3) == 0, dice.IntN(2) == 0)
	w.storage.set(habits{readyAfter: upTo(dice, 30*time.Second), fault: h.driverFault})
	w.setIntercept(h.apiFault)
	w.start()

	var users sync.WaitGroup
	checks := make([]func(), 6)
	for i := range checks {
		f := fixture{w, []kind{singles, groups}[dice.IntN(2)]}
		users.Go(func() { checks[i] = h.live(f, fmt.Sprint("c", i), rand.New(rand.NewPCG(seed, uint64(i+2)))) })
	}
	for end := time.Now().Add(faultsLast); time.Now().Before(end); {
		time.Sleep(timeout + upTo(dice, 30*time.Second))
		if h.crashes {
			w.crash()
			h.locked(func() { h.working = map[string]bool{} })
			w.start()
		}
	}
	users.Wait()
	w.setIntercept(nil)
	w.storage.set(habits{fault: func(_ context.Context, c call, serve func() error) error {
		if err := h.admit(c); err != nil {
			return err
		}
		return serve()
	}})
	w.wait(3 * retryMax)
	for _, check := range checks {
		check()
	}
}

// upTo prefers short times, in which steps are more likely to collide.
func upTo(dice *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(dice.Int64N(int64(limit) >> dice.IntN(4)))
}

func (h *history) locked(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
}

func (h *history) roll(n int) (result int) {
	h.locked(func() { result = h.rand.IntN(n) })
	return result
}

// live plays a user and snapshot-controller for one content, and returns the check of what must hold in the end.
func (h *history) live(f fixture, name string, dice *rand.Rand) (check func()) {
	time.Sleep(upTo(dice, time.Minute))
	f.addOwner(name, "uid-"+name)
	f.add(name, finalizers())
	time.Sleep(upTo(dice, time.Second))
	f.patch(name, finalizers(f.finalizer))
	time.Sleep(upTo(dice, time.Minute))
	id, fate := f.id(name), dice.IntN(6)
	stored := func() bool { return slices.Contains(f.storage.ids(), id) }
	if fate == 0 {
		return func() {
			c := f.get(name)
			f.equal(name+": handle, ready, request, stored", []any{c.handle, c.Status.ReadyToUse, c.requested, stored()}, []any{id, true, false, true})
		}
	}
	copied, retained := fate == 1 && f.get(name).handle != "", fate == 2
	if copied {
		f.add("copy-of-"+name, f.imported(name), retain)
	} else if fate != 3 {
		h.locked(func() { h.deletable[id] = time.Now().Add(24 * time.Hour) })
	}
	switch cached := f.get(name).Metadata.Annotations; {
	case fate == 3:
		f.deleteOwner(name)
		f.delete(name)
	case h.crashes:
		f.release(name)
	default:
		time.Sleep(upTo(dice, 20*time.Second))
		f.releaseFrom(name, cached)
	}
	if retained {
		time.Sleep(upTo(dice, 10*time.Second))
		f.patch(name, retain)
		h.locked(func() { h.deletable[id] = time.Now().Add(maxLatency) })
	}
	return func() {
		waits := copied || fate == 3
		f.equal(name+" exists", f.get(name).exists, waits)
		f.equal(name+" has leaked without an event", stored() && !waits && !retained && len(f.eventsWith(f.name(name), leftBehind)) == 0, false)
	}
}

func (h *history) apiFault(_ fakeapi.Request, serve func() error) error {
	defer time.Sleep(time.Duration(h.roll(int(maxLatency))))
	switch h.roll(12) {
	case 0:
		return errAPI
	case 1:
		_ = serve()
		return errAPI
	}
	return serve()
}

// admit checks that a call loses no snapshot, and refuses it as CSI asks while another one is at work.
func (h *history) admit(c call) (err error) {
	h.locked(func() {
		if c.method == "delete" && time.Now().After(h.deletable[c.id]) {
			h.t.Errorf("snapshot %s is deleted, but must stay", c.id)
		}
		if h.working[c.name] {
			err = failure(codes.Aborted)
		}
	})
	return err
}

func (h *history) driverFault(ctx context.Context, c call, serve func() error) error {
	if err := h.admit(c); err != nil {
		return err
	}
	switch h.roll(10) {
	case 0:
		return failure([]codes.Code{codes.ResourceExhausted, codes.PermissionDenied, codes.Internal, codes.Unavailable}[h.roll(4)])
	case 1:
		_ = serve()
		return failure([]codes.Code{codes.Internal, codes.Unknown, codes.Unavailable}[h.roll(3)])
	case 2:
		return hang(ctx, c, serve)
	case 3, 4:
		return slow(ctx, c, serve)
	case 5, 6:
		if c.method == "create" && !slices.Contains(h.storage.ids(), "id-"+c.name) {
			return h.createLate(ctx, c)
		}
	}
	return serve()
}

// createLate makes the snapshot after the caller has stopped waiting, and at most a timeout after the caller's end.
func (h *history) createLate(ctx context.Context, c call) error {
	var working map[string]bool
	h.locked(func() { working, h.working[c.name] = h.working, true })
	<-ctx.Done()
	time.AfterFunc(time.Duration(h.roll(int(timeout))), func() {
		_, _ = h.storage.take(c)
		h.locked(func() { delete(working, c.name) })
	})
	return status.FromContextError(ctx.Err()).Err()
}
