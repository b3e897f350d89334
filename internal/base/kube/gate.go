package kube

import (
	"fmt"
	"net/http"

	"k8s.io/client-go/rest"
)

// gate refuses writes once the lease has expired. It wraps the transport, so no code path can bypass
// it.
type gate struct {
	next http.RoundTripper
	open func() bool
}

// addGate lets the clients of config write only while open is true. Nil is always open.
func addGate(config *rest.Config, open func() bool) {
	if open != nil {
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return gate{next: next, open: open} })
	}
}

// RoundTrip passes reads always and writes while the gate is open.
func (g gate) RoundTrip(req *http.Request) (*http.Response, error) {
	switch req.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions:
		return g.next.RoundTrip(req)
	}
	if !g.open() {
		if req.Body != nil {
			_ = req.Body.Close()
		}
		return nil, fmt.Errorf("%s %s: %w", req.Method, req.URL.Path, ErrNotLeader)
	}
	return g.next.RoundTrip(req)
}
