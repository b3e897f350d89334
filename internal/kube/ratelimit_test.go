package kube

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"
)

// A starting API server first drops connections, then refuses requests until it has loaded the roles.
func TestWaitsForAStartingServer(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		switch n := asked.Add(1); {
		case n <= 2:
			panic(http.ErrAbortHandler) // the connection breaks
		case n <= 5:
			w.WriteHeader(http.StatusForbidden)
		}
	}))
	defer srv.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := setRateLimit(ctx, Config{}, &rest.Config{Host: srv.URL}); err != nil {
		t.Errorf("setRateLimit() = %v, want it to wait for the server", err)
	}
	if n := asked.Load(); n < 6 {
		t.Errorf("%d requests, want retries until one succeeds", n)
	}
}

func TestRateLimit(t *testing.T) {
	for name, c := range map[string]struct {
		fair  bool
		cfg   Config
		qps   float32
		burst int
	}{
		"priority and fairness":      {fair: true, qps: -1},
		"none":                       {qps: fallbackQPS, burst: fallbackBurst},
		"asked for":                  {cfg: Config{QPS: 7, Burst: 9}, qps: 7, burst: 9},
		"asked for in spite of fair": {fair: true, cfg: Config{QPS: 7, Burst: 9}, qps: 7, burst: 9},
	} {
		t.Run(name, func(t *testing.T) {
			srv := apiServer(t, c.fair, nil)
			base := &rest.Config{Host: srv.URL}
			if err := setRateLimit(t.Context(), c.cfg, base); err != nil {
				t.Fatal(err)
			}
			if base.QPS != c.qps || base.Burst != c.burst {
				t.Errorf("setRateLimit() gives %v and %d, want %v and %d", base.QPS, base.Burst, c.qps, c.burst)
			}
		})
	}
}

func TestRateLimitErrorNamesTheServer(t *testing.T) {
	refuses := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	t.Cleanup(refuses.Close) // once the parallel cases have ended
	// The server keeps its port, because another process could bind a free one.
	gone := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	t.Cleanup(gone.Close)
	for name, c := range map[string]struct {
		url, want string
		// cancelAfter is when the caller gives up; 0 means never.
		cancelAfter time.Duration
	}{
		"refused": {refuses.URL, "401", 0},
		"gone":    {gone.URL, "EOF", 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
			defer cancel()
			if c.cancelAfter > 0 {
				time.AfterFunc(c.cancelAfter, cancel)
			}
			err := setRateLimit(ctx, Config{}, &rest.Config{Host: c.url})
			if err == nil || !strings.Contains(err.Error(), c.url) || !strings.Contains(err.Error(), c.want) ||
				!strings.Contains(err.Error(), "check the network and the credentials") {
				t.Errorf("setRateLimit() = %v, want one that names %s, %q and what to check", err, c.url, c.want)
			}
		})
	}
}
