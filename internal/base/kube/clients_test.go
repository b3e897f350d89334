package kube

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
)

// apiServer answers /version, and the rest with h.
func apiServer(t *testing.T, h http.HandlerFunc) *httptest.Server {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc("/version", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("{}"))
	})
	if h != nil {
		mux.HandleFunc("/", h)
	}
	srv := httptest.NewServer(mux)
	t.Cleanup(srv.Close)
	return srv
}

func TestClientsHaveOwnAgentsAndLimits(t *testing.T) {
	agents := make(chan string, 10)
	srv := apiServer(t, func(w http.ResponseWriter, r *http.Request) {
		agents <- r.UserAgent()
		w.WriteHeader(http.StatusNotFound)
	})
	clients, err := NewClients(t.Context(), Config{Kubeconfig: kubeconfig(t, srv.URL), UserAgent: "ha-sidecar/1", LeaseTimeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	for agent, client := range map[string]kubernetes.Interface{
		"ha-sidecar/1/lease": clients.Lease, "ha-sidecar/1": clients.Work, "ha-sidecar/1/events": clients.Events,
	} {
		_ = requester{t, client}.read()
		if got := <-agents; !strings.HasSuffix(got, agent) {
			t.Errorf("user agent %q, want one that ends with %q", got, agent)
		}
	}
	if l := clients.Lease.CoreV1().RESTClient().GetRateLimiter(); l != nil {
		t.Error("the lease client is throttled")
	}
	if l := clients.Work.CoreV1().RESTClient().GetRateLimiter(); l != nil {
		t.Error("writes are throttled although the server has priority and fairness")
	}
	if l := clients.Events.CoreV1().RESTClient().GetRateLimiter(); l == nil || l.QPS() != eventsQPS {
		t.Error("events are not throttled")
	}
}

func TestCapacityClientHasOwnLimit(t *testing.T) {
	agents := make(chan string, 1)
	srv := apiServer(t, func(w http.ResponseWriter, r *http.Request) {
		agents <- r.UserAgent()
		w.WriteHeader(http.StatusNotFound)
	})
	connect := func(cfg Config) *Clients {
		t.Helper()
		cfg.Kubeconfig, cfg.UserAgent = kubeconfig(t, srv.URL), "ha-sidecar/1"
		cfg.MayWrite = func() bool { return false }
		clients, err := NewClients(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		return clients
	}
	if clients := connect(Config{}); clients.Capacity != clients.Work {
		t.Error("capacity has its own client without a limit")
	}
	clients := connect(Config{CapacityQPS: 0.5, CapacityBurst: 3})
	limit := clients.Capacity.StorageV1().RESTClient().GetRateLimiter()
	if limit == nil || limit.QPS() != 0.5 {
		t.Fatalf("the limit is %v, want 0.5", limit)
	}
	for i := range 3 {
		if !limit.TryAccept() {
			t.Errorf("only %d requests at once, want 3", i)
		}
	}
	if limit.TryAccept() {
		t.Error("a fourth request at once")
	}
	if l := clients.Work.StorageV1().RESTClient().GetRateLimiter(); l != nil {
		t.Error("the work is limited too")
	}
	// The gate applies to this client too.
	if err := (requester{t, clients.Capacity}).write(); !errors.Is(err, ErrNotLeader) {
		t.Errorf("write() = %v", err)
	}
	_ = requester{t, connect(Config{CapacityQPS: 1, CapacityBurst: 1}).Capacity}.read()
	if got := <-agents; !strings.HasSuffix(got, "ha-sidecar/1/capacity") {
		t.Errorf("user agent %q", got)
	}
}

// A renewal that hangs must leave time for another before the deadline.
func TestLeaseClientTimesOut(t *testing.T) {
	unblock := make(chan struct{})
	srv := apiServer(t, func(http.ResponseWriter, *http.Request) { <-unblock })
	defer close(unblock)
	clients, err := NewClients(t.Context(), Config{Kubeconfig: kubeconfig(t, srv.URL), LeaseTimeout: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	if err := (requester{t, clients.Lease}).read(); err == nil || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("read() = %v, want a timeout", err)
	}
}

// --master overrides the kubeconfig's server, and works without a kubeconfig.
func TestMaster(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	t.Setenv("KUBECONFIG", "")
	const master = "http://127.0.0.1:1"
	for name, path := range map[string]string{"alone": "", "beside a kubeconfig": kubeconfig(t, "http://127.0.0.1:2")} {
		if cfg, err := restConfig(t.Context(), master, path); err != nil || cfg.Host != master {
			t.Errorf("%s: %+v, %v, want the host %s", name, cfg, err, master)
		}
	}
}

func TestKubeconfigErrorNamesTheFlag(t *testing.T) {
	dir := t.TempDir()
	broken := filepath.Join(dir, "broken")
	if err := os.WriteFile(broken, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	empty := filepath.Join(dir, "empty")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	for name, c := range map[string]struct{ path, want string }{
		"outside a cluster": {"", "outside a cluster give --kubeconfig"},
		"missing":           {filepath.Join(dir, "none"), "reading --kubeconfig"},
		"broken":            {broken, "reading --kubeconfig " + broken},
		"empty":             {empty, "reading --kubeconfig " + empty},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := NewClients(t.Context(), Config{Kubeconfig: c.path})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("NewClients() = %v, want one that says %q", err, c.want)
			}
		})
	}
}
