package kube

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
)

// The rate limit of Clients.Events.
const (
	eventsQPS   = 50
	eventsBurst = 100
)

// The rate limit of Clients.BulkEvents.
const (
	bulkQPS   = 10
	bulkBurst = 20
)

// ErrNotLeader is returned for a write after the lease has expired.
var ErrNotLeader = errors.New("not the leader: the write was not sent")

// Config of Clients.
type Config struct {
	// Kubeconfig is a path; empty means the Pod's own ServiceAccount.
	Kubeconfig string
	// Master overrides the server's URL.
	Master string
	// A QPS of 0 leaves the limit to the server's API Priority and Fairness.
	QPS   float32
	Burst int
	// CapacityQPS and CapacityBurst are a separate limit for Clients.Capacity. With 0 it is Clients.Work.
	CapacityQPS   float32
	CapacityBurst int
	// UserAgent names the process. Some clients append their purpose.
	UserAgent string
	// LeaseTimeout is the request timeout of Clients.Lease.
	LeaseTimeout time.Duration
	// MayWrite is checked before each write of every client except Lease, Reviews and BlockedEvents. It must be
	// cheap.
	MayWrite func() bool
	// Blocked takes the place of MayWrite for Clients.BlockedEvents.
	Blocked func() bool
	// OnForbidden is called for each request of Work and Dynamic that the API server forbids. It may be nil.
	OnForbidden func()
}

// Clients are separate API clients, so that a burst on one never delays another.
type Clients struct {
	// Lease is for leader election only.
	Lease kubernetes.Interface
	// Work is for the controllers' reads and writes.
	Work kubernetes.Interface
	// Capacity is for CSIStorageCapacity objects.
	Capacity kubernetes.Interface
	// Dynamic is for custom resources.
	Dynamic dynamic.Interface
	// Events is for Kubernetes Events.
	Events kubernetes.Interface
	// BulkEvents is for routine events that come in large numbers. It has a low rate limit.
	BulkEvents kubernetes.Interface
	// BlockedEvents is for the events of a process that holds its own lease, but cannot lead.
	BlockedEvents kubernetes.Interface
	// Reviews asks for the process's own permissions, which changes nothing and so needs no lease.
	Reviews kubernetes.Interface
}

// NewClients creates the clients. Unless cfg sets a rate limit, it waits for the API server.
func NewClients(ctx context.Context, cfg Config) (*Clients, error) {
	base, err := restConfig(ctx, cfg.Master, cfg.Kubeconfig)
	if err != nil {
		return nil, err
	}
	base.ContentType = runtime.ContentTypeProtobuf
	base.AcceptContentTypes = runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON
	// Both ends would run gzip for each event of a watch.
	base.DisableCompression = true
	base.Wrap(func(next http.RoundTripper) http.RoundTripper { return watchResumer{next} })
	clients := &Clients{}

	lease := rest.AddUserAgent(rest.CopyConfig(base), cfg.UserAgent+"/lease")
	lease.QPS, lease.Timeout = -1, cfg.LeaseTimeout
	if clients.Lease, err = kubernetes.NewForConfig(lease); err != nil {
		return nil, fmt.Errorf("creating the lease client: %w", err)
	}
	if err := waitForServer(ctx, clients.Lease.Discovery().RESTClient(), base.Host); err != nil {
		return nil, err
	}

	base.QPS, base.Burst = cmp.Or(cfg.QPS, -1), cfg.Burst
	blocked := rest.AddUserAgent(rest.CopyConfig(base), cfg.UserAgent+"/events")
	reviews := rest.AddUserAgent(rest.CopyConfig(base), cfg.UserAgent+"/reviews")
	reviews.QPS = -1 // each caller bounds its own
	addGate(blocked, cfg.Blocked)
	addGate(base, cfg.MayWrite)
	work := rest.AddUserAgent(rest.CopyConfig(base), cfg.UserAgent)
	if cfg.OnForbidden != nil {
		work.Wrap(func(next http.RoundTripper) http.RoundTripper { return forbiddenNotifier{next, cfg.OnForbidden} })
	}
	limited := func(purpose string, qps float32, burst int) *rest.Config {
		config := rest.AddUserAgent(rest.CopyConfig(base), cfg.UserAgent+"/"+purpose)
		config.QPS, config.Burst = qps, burst
		return config
	}
	for client, config := range map[*kubernetes.Interface]*rest.Config{
		&clients.Work:          work,
		&clients.BlockedEvents: blocked,
		&clients.Reviews:       reviews,
		&clients.Events:        limited("events", eventsQPS, eventsBurst),
		&clients.BulkEvents:    limited("events", bulkQPS, bulkBurst),
	} {
		if *client, err = kubernetes.NewForConfig(config); err != nil {
			return nil, fmt.Errorf("creating an API client: %w", err)
		}
	}
	clients.Capacity = clients.Work
	if cfg.CapacityQPS != 0 {
		if clients.Capacity, err = kubernetes.NewForConfig(limited("capacity", cfg.CapacityQPS, cfg.CapacityBurst)); err != nil {
			return nil, fmt.Errorf("creating the capacity client: %w", err)
		}
	}
	if clients.Dynamic, err = dynamic.NewForConfig(work); err != nil {
		return nil, fmt.Errorf("creating the dynamic client: %w", err)
	}
	return clients, nil
}

// restConfig loads the client configuration. Its errors name the flag to fix.
func restConfig(ctx context.Context, master, path string) (*rest.Config, error) {
	if cfg := standin.FromContext(ctx).API; cfg != nil {
		return rest.CopyConfig(cfg), nil
	}
	switch {
	case path == "" && master != "":
		cfg, err := clientcmd.BuildConfigFromFlags(master, "")
		if err != nil {
			return nil, fmt.Errorf("reading --master=%s: %w", master, err)
		}
		return cfg, nil
	case path == "":
		cfg, err := rest.InClusterConfig()
		if err != nil {
			return nil, fmt.Errorf("reading the Pod's ServiceAccount: %w; outside a cluster give --kubeconfig", err)
		}
		return cfg, nil
	}
	if _, err := os.Stat(filepath.Clean(path)); err != nil {
		return nil, fmt.Errorf("reading --kubeconfig: %w", err)
	}
	cfg, err := clientcmd.BuildConfigFromFlags(master, path)
	if err != nil {
		return nil, fmt.Errorf("reading --kubeconfig %s: %w", path, err)
	}
	return cfg, nil
}
