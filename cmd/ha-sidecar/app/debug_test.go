package app

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/ha-sidecar/ha-sidecar/internal/base/httpserver"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/csiclienttest"
)

// built builds the controllers that the flags enable.
func built(t *testing.T, flags ...string) *controllers {
	t.Helper()
	d := newDeps(t, csiclienttest.Start(t, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME), parse(t, flags...))
	enabled, err := d.opts.enabled()
	if err != nil {
		t.Fatal(err)
	}
	c, _, err := build(t.Context(), d, enabled)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// pages serves the debug pages, and returns a function that fetches one.
func pages(t *testing.T, d *debug) func(path string) (int, string) {
	t.Helper()
	srv, err := httpserver.Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d.register(srv)
	registerProfiles(srv)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return func(path string) (int, string) {
		t.Helper()
		res, err := client.Get("http://" + srv.Addr().String() + path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = res.Body.Close() }()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		if isJSON := res.Header.Get("Content-Type") == "application/json"; isJSON != json.Valid(body) {
			t.Errorf("%s: content type %s for %q", path, res.Header.Get("Content-Type"), body)
		}
		return res.StatusCode, string(body)
	}
}

func TestDebugPages(t *testing.T) {
	d := &debug{elect: &election{}}
	get := pages(t, d)
	want := func(code int, path, text string) {
		t.Helper()
		if gotCode, body := get(path); gotCode != code || !strings.Contains(body, text) {
			t.Errorf("%s: %d %q, want %d and %q", path, gotCode, body, code, text)
		}
	}
	for _, path := range []string{"/debug/failover", "/debug/health", "/debug/attach", "/debug/provisioner", status.Path} {
		want(http.StatusOK, "/debug/", path+"\n")
		want(http.StatusServiceUnavailable, path, "not created yet")
	}
	want(http.StatusNotFound, "/debug/other", "")
	want(http.StatusOK, "/debug/leader", "waits: it has not acquired its leases")
	d.elect.set(leader.None{})
	want(http.StatusOK, "/debug/leader", "leads")

	d.built.Store(built(t, "--controllers=attacher"))
	want(http.StatusNotFound, "/debug/failover", "--failover-mode")
	want(http.StatusNotFound, "/debug/health", "--controllers")
	want(http.StatusNotFound, "/debug/provisioner", "--controllers")
	want(http.StatusOK, "/debug/attach", `"content": []`)
	want(http.StatusOK, "/debug/attach?volume=v", `"holds": false`)

	d.built.Store(built(t))
	want(http.StatusOK, "/debug/failover", `"leads": true`)
	want(http.StatusOK, "/debug/failover", `"brake": {`)
	want(http.StatusServiceUnavailable, "/debug/failover?pod=a/b", "failover is not running")
	want(http.StatusBadRequest, "/debug/failover?pod=b", "NAMESPACE/NAME")
	want(http.StatusOK, "/debug/health", `"content": []`)
	want(http.StatusOK, "/debug/provisioner", `"opened": false`)
	want(http.StatusOK, "/debug/provisioner?claim=a/b", `"begun": []`)
	d.elect.set(leads(false))
	want(http.StatusOK, "/debug/health", `"leads": false`)
	want(http.StatusServiceUnavailable, "/debug/failover?pod=a/b", "this replica does not lead")

	d.built.Store(built(t, "--failover-mode=off"))
	want(http.StatusNotFound, "/debug/failover", "--failover-mode")
}

func TestProfiles(t *testing.T) {
	get := pages(t, &debug{elect: &election{}})
	for path, want := range map[string]string{
		"": "full goroutine stack dump", "heap?debug=1": "heap profile:", "goroutine?debug=1": "goroutine profile:", "cmdline": "app.test", "symbol": "num_symbols",
	} {
		if code, body := get(pprofPath + path); code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%s: %d %q, want %q", path, code, body, want)
		}
	}
}

func TestMetricsPathCannotBeADebugPage(t *testing.T) {
	for _, path := range []string{"/debug/", status.Path, "/debug/leader", "/debug/failover", "/debug/health", "/debug/attach", "/debug/provisioner"} {
		o := parse(t)
		o.MetricsPath = path
		if len(o.Validate()) == 0 {
			t.Errorf("--metrics-path=%s passes", path)
		}
	}
}
