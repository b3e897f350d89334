package source

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"
	"k8s.io/klog/v2/textlogger"
)

// fixture is a Protection on a fake API, inside a synctest bubble.
type fixture struct {
	api    *fakeAPI
	config func(*ProtectionConfig)

	mu      sync.Mutex
	intents map[Ref]int
	leader  bool
	logged  bytes.Buffer

	// early is called before Run.
	early func(*Protection)

	p    *Protection
	ctx  context.Context
	stop func()
}

func newFixture(objs ...runtime.Object) *fixture {
	return &fixture{api: newFakeAPI(objs...), intents: map[Ref]int{}, leader: true}
}

// Write collects the log.
func (r *fixture) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.logged.Write(b)
}

func (r *fixture) log() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.logged.String()
}

func (r *fixture) inUse(ref Ref) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.intents[ref] > 0
}

func (r *fixture) intent(ref Ref, n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intents[ref] += n
}

func (r *fixture) lead(yes bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leader = yes
}

func (r *fixture) fault(f func(method, resource string) error) {
	r.api.set(func() { r.api.fault = f })
}

// start begins a process.
func (r *fixture) start() {
	logger := textlogger.NewLogger(textlogger.NewConfig(textlogger.Output(r), textlogger.Verbosity(2)))
	ctx, cancel := context.WithCancel(klog.NewContext(context.Background(), logger))
	factory := informers.NewSharedInformerFactory(r.api.client(), 0)
	cfg := ProtectionConfig{
		DriverName: testDriver, Dynamic: r.api.dynamic(), InUse: r.inUse, SweepInterval: 5 * time.Minute,
		Claims: factory.Core().V1().PersistentVolumeClaims(), Volumes: factory.Core().V1().PersistentVolumes(),
		IsLeader: func() bool { r.mu.Lock(); defer r.mu.Unlock(); return r.leader },
	}
	if r.config != nil {
		r.config(&cfg)
	}
	// A channel from outside of the bubble would keep it from being idle.
	r.api.set(func() { r.api.changed = make(chan struct{}) })
	r.p, r.ctx = must(NewProtection(cfg)), ctx
	if r.early != nil {
		r.early(r.p)
	}
	factory.Start(ctx.Done())
	done := make(chan error, 1)
	go func() { done <- r.p.Run(ctx) }()
	r.stop = func() {
		r.stop = func() {}
		cancel()
		if err := <-done; err != nil {
			panic(err)
		}
		factory.Shutdown()
	}
	r.advance(time.Second)
}

func (r *fixture) restart() {
	r.stop()
	r.start()
}

// advance moves the clock and waits for all work that is due.
func (r *fixture) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// run runs f with a started Protection.
func (r *fixture) run(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r.start()
		defer func() { r.stop() }()
		f(t)
	})
}

// has reports whether the object is there and has the finalizer.
func (r *fixture) has(key id, finalizer string) bool {
	u := r.api.get(key)
	return u != nil && slices.Contains(u.GetFinalizers(), finalizer)
}

func (r *fixture) protected() bool { return r.has(snapID, SnapshotFinalizer) }

func (r *fixture) wantProtected(t *testing.T, want bool, when string) {
	t.Helper()
	if got := r.protected(); got != want {
		t.Errorf("%s: the snapshot is protected: %v, want %v\n%s", when, got, want, r.log())
	}
}

// logs counts the occurrences of a text in the log.
func (r *fixture) logs(what string) int { return strings.Count(r.log(), what) }
