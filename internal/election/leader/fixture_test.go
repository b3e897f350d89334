package leader

import (
	"context"
	"slices"
	"sync"
	"testing"

	"go.uber.org/goleak"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server holds the leases of all replicas.
type server struct {
	api *fakeapi.Server
	mu  sync.Mutex
	// writes are the names of the leases that replicas have written, in order.
	writes []string
}

func newServer() *server {
	s := &server{api: fakeapi.New()}
	s.api.Admit = func(_, lease fakeapi.Object) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.writes = append(s.writes, lease.GetName())
		return nil
	}
	return s
}

func (s *server) holder(name string) string {
	if lease := fakeapi.Get[coordinationv1.Lease](s.api, ns, name); lease != nil {
		return *lease.Spec.HolderIdentity
	}
	return ""
}

// give makes another process the holder of a lease.
func (s *server) give(name, holder string, seconds int32) {
	if fakeapi.Get[coordinationv1.Lease](s.api, ns, name) == nil {
		s.api.Add(&coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: name}})
	}
	fakeapi.Edit(s.api, ns, name, func(lease *coordinationv1.Lease) {
		now := metav1.NowMicro()
		lease.Labels = nil
		lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, RenewTime: &now, AcquireTime: &now}
	})
}

func (s *server) log() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.writes)
}

// link is one replica's connection to the server. Its hook runs before each request. Unlike a fault of
// fakeapi it gets the request's context, and may block.
type link struct {
	kubernetes.Interface
	coordinationclient.CoordinationV1Interface
	coordinationclient.LeaseInterface
	server *server

	mu   sync.Mutex
	hook func(ctx context.Context, verb, name string) error
}

func (l *link) CoordinationV1() coordinationclient.CoordinationV1Interface { return l }
func (l *link) Leases(string) coordinationclient.LeaseInterface            { return l }

// connectTo replaces the server.
func (l *link) connectTo(s *server) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.server = s
}

func (l *link) leases() coordinationclient.LeaseInterface {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.server.api.CoordinationV1().Leases(ns)
}

// on sets the hook.
func (l *link) on(hook func(ctx context.Context, verb, name string) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hook = hook
}

func (l *link) intercept(ctx context.Context, verb, name string) error {
	l.mu.Lock()
	hook := l.hook
	l.mu.Unlock()
	if hook != nil {
		if err := hook(ctx, verb, name); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (l *link) Get(ctx context.Context, name string, _ metav1.GetOptions) (*coordinationv1.Lease, error) {
	if err := l.intercept(ctx, "get", name); err != nil {
		return nil, err
	}
	return l.leases().Get(ctx, name, metav1.GetOptions{})
}

func (l *link) Create(ctx context.Context, lease *coordinationv1.Lease, _ metav1.CreateOptions) (*coordinationv1.Lease, error) {
	if err := l.intercept(ctx, "create", lease.Name); err != nil {
		return nil, err
	}
	return l.leases().Create(ctx, lease, metav1.CreateOptions{})
}

func (l *link) Update(ctx context.Context, lease *coordinationv1.Lease, _ metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	if err := l.intercept(ctx, "update", lease.Name); err != nil {
		return nil, err
	}
	return l.leases().Update(ctx, lease, metav1.UpdateOptions{})
}

// replica is a running Elector.
type replica struct {
	*Elector
	link *link

	leads   chan struct{}
	stop    context.CancelFunc
	done    chan error
	leading context.Context
	held    context.Context
}

// start runs a replica whose work ends with its context.
func (s *server) start(t *testing.T, identity string, leases ...string) *replica {
	t.Helper()
	return s.startWith(t, config(&link{server: s}, identity, leases...), awaitEnd)
}

func awaitEnd(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (s *server) startWith(t *testing.T, cfg Config, work func(context.Context) error) *replica {
	t.Helper()
	e, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	r := &replica{Elector: e, link: cfg.Client.(*link), leads: make(chan struct{}), stop: stop, done: make(chan error, 1)}
	go func() {
		r.done <- e.Run(ctx, func(ctx, held context.Context) error {
			r.leading, r.held = ctx, held
			close(r.leads)
			return work(ctx)
		})
	}()
	return r
}

func config(l *link, identity string, leases ...string) Config {
	return Config{
		Client: l, Namespace: ns, Leases: leases, Identity: identity,
		LeaseDuration: duration, RenewDeadline: deadline, RetryPeriod: retry,
	}
}

// end stops the replica and returns what Run returned.
func (r *replica) end() error {
	r.stop()
	return <-r.done
}

func (r *replica) isLeading() bool {
	select {
	case <-r.leads:
		return true
	default:
		return false
	}
}
