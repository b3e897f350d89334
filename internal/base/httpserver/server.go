// Package httpserver serves health, metrics and debug pages on one port.
package httpserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
)

// shutdownGrace is how long in-flight requests may delay a shutdown.
const shutdownGrace = 5 * time.Second

// Server is an HTTP server that lives as long as a context.
type Server struct {
	listener net.Listener
	// loopback may be nil.
	loopback net.Listener
	mux      *http.ServeMux
}

// Listen opens address, "host:port" or ":port".
func Listen(ctx context.Context, address string) (*Server, error) {
	if l := standin.FromContext(ctx).Endpoint; l != nil {
		return &Server{listener: l, mux: http.NewServeMux()}, nil
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listening on --http-endpoint %s: %w", address, err)
	}
	return &Server{listener: l, mux: http.NewServeMux()}, nil
}

// AlsoOnLoopback opens the same port on 127.0.0.1 if the server listens only on another address than localhost's. A port-forward
// connects there.
func (s *Server) AlsoOnLoopback(ctx context.Context) (err error) {
	addr, ok := s.Addr().(*net.TCPAddr)
	if !ok || addr.IP.IsUnspecified() || addr.IP.Equal(net.IPv4(127, 0, 0, 1)) || addr.IP.Equal(net.IPv6loopback) {
		return nil
	}
	if s.loopback, err = (&net.ListenConfig{}).Listen(ctx, "tcp", fmt.Sprintf("127.0.0.1:%d", addr.Port)); err != nil {
		return fmt.Errorf("listening on the loopback interface: %w", err)
	}
	return nil
}

// Addr returns the listening address.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// Handle serves pattern to everyone.
func (s *Server) Handle(pattern string, h http.Handler) { s.mux.Handle(pattern, h) }

// HandleLocal serves pattern only to a port-forward and to clients in this pod, because the debug pages name the
// volumes and pods of all namespaces.
func (s *Server) HandleLocal(pattern string, h http.Handler) {
	s.mux.Handle(pattern, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isFromLocalhost(r) || isProxied(r) {
			http.Error(w, "debug pages are served on the loopback interface only, and not through a proxy: use kubectl port-forward", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	}))
}

// isFromLocalhost reports whether a request comes from 127.0.0.1 or ::1, as those of a port-forward do. Other
// loopback addresses do not count: Istio and Kuma pass on the request of any pod from 127.0.0.6.
func isFromLocalhost(r *http.Request) bool {
	remote, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return false
	}

	addr := remote.Addr().Unmap()
	return addr == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || addr == netip.IPv6Loopback()
}

// proxyHeaders are added by HTTP proxies, such as Envoy and Linkerd's. A port-forward adds none.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Client-Cert", "L5d-Client-Id"}

// isProxied reports whether a proxy has passed the request on. Some connect from 127.0.0.1, as Consul's does.
func isProxied(r *http.Request) bool {
	return slices.ContainsFunc(proxyHeaders, func(name string) bool { return len(r.Header.Values(name)) > 0 })
}

// Run serves until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	srv := &http.Server{Handler: s.mux, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- srv.Serve(s.listener) }()
	if s.loopback != nil {
		go func() { _ = srv.Serve(s.loopback) }() // it ends with the server, and the probes do not depend on it
	}
	klog.FromContext(ctx).Info("Serving HTTP", "address", s.Addr().String())
	select {
	case err := <-failed:
		return fmt.Errorf("serving HTTP: %w", err)
	case <-ctx.Done():
	}
	stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
	defer cancel()
	err := srv.Shutdown(stop)
	if served := <-failed; !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	return err
}

// Check is a named health check. The error of Do says what is wrong and what to do.
type Check struct {
	Name string
	Do   func() error
}

// Checks answers 200 when every check passes, else 503 and the failing ones.
// "?verbose" lists all. The checks run in their given order on each request.
func Checks(checks ...Check) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var passing, failing strings.Builder
		for _, c := range checks {
			if err := c.Do(); err != nil {
				fmt.Fprintf(&failing, "[-]%s: %v\n", c.Name, err)
				continue
			}
			fmt.Fprintf(&passing, "[+]%s ok\n", c.Name)
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		switch {
		case failing.Len() > 0:
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = fmt.Fprint(w, failing.String())
		case r.URL.Query().Has("verbose"):
			_, _ = fmt.Fprint(w, passing.String())
		default:
			_, _ = fmt.Fprintln(w, "ok")
		}
	})
}
