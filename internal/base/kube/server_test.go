package kube

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"
)

func waitFor(ctx context.Context, srv *httptest.Server) error {
	return waitForServer(ctx, discovery.NewDiscoveryClientForConfigOrDie(&rest.Config{Host: srv.URL}).RESTClient(), srv.URL)
}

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
	if err := waitFor(ctx, srv); err != nil {
		t.Errorf("waitForServer() = %v, want it to wait for the server", err)
	}
	if n := asked.Load(); n < 6 {
		t.Errorf("%d requests, want retries until one succeeds", n)
	}
}

func TestErrorNamesTheServer(t *testing.T) {
	for name, c := range map[string]struct {
		// respond gets the number of the request, and can make the caller give up.
		respond func(w http.ResponseWriter, request int32, giveUp func())
		want    string
	}{
		"refused": {func(w http.ResponseWriter, _ int32, _ func()) { w.WriteHeader(http.StatusUnauthorized) }, "401"},
		"gone, and the caller gives up during a request": {func(_ http.ResponseWriter, request int32, giveUp func()) {
			if request == 2 {
				giveUp()
			}
			panic(http.ErrAbortHandler)
		}, "EOF"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var requests atomic.Int32
			srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { c.respond(w, requests.Add(1), cancel) }))
			defer srv.Close()
			err := waitFor(ctx, srv)
			if err == nil || !strings.Contains(err.Error(), srv.URL) || !strings.Contains(err.Error(), c.want) ||
				!strings.Contains(err.Error(), "check the network and the credentials") {
				t.Errorf("waitForServer() = %v, want one that names %s, %q and what to check", err, srv.URL, c.want)
			}
		})
	}
}
