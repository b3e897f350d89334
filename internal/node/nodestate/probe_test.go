package nodestate

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"syscall"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
)

func listen(t *testing.T) (net.Listener, netip.AddrPort) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return listener, netip.MustParseAddrPort(listener.Addr().String())
}

func TestPortAnswersOnlyIfTheNodesOwnKernelDoes(t *testing.T) {
	listener, address := listen(t)
	if listener.Close(); probePort(t.Context(), address, false) != portSilent {
		t.Error("a refusal on the loopback interface counts as an answer")
	}
	for err, want := range map[error]probeResult{nil: portAccepts, syscall.ECONNREFUSED: portRefuses, syscall.EHOSTUNREACH: portSilent, context.DeadlineExceeded: portSilent} {
		ctx := standin.NewContext(t.Context(), standin.Set{DialKubelet: func(context.Context, netip.AddrPort) error { return err }})
		if got := probePort(ctx, netip.MustParseAddrPort("192.0.2.1:10250"), false); got != want {
			t.Errorf("%v gives result %d, want %d", err, got, want)
		}
	}
}

func TestPortOfAKubeletThatHangsOnlyAccepts(t *testing.T) {
	_, address := listen(t)
	if got := probePort(t.Context(), address, true); got != portAccepts {
		t.Errorf("result %d", got)
	}
}

func TestAnyReactionToTheHelloIsAnAnswer(t *testing.T) {
	noCertificate := func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, errors.New("no serving certificate") }
	for name, start := range map[string]func(*httptest.Server){
		"a certificate that we do not trust": (*httptest.Server).StartTLS,
		"an alert":                           func(s *httptest.Server) { s.TLS = &tls.Config{GetConfigForClient: noCertificate}; s.StartTLS() },
	} {
		server := httptest.NewUnstartedServer(http.NotFoundHandler())
		start(server)
		if got := probePort(t.Context(), netip.MustParseAddrPort(server.Listener.Addr().String()), true); got != kubeletAnswers {
			t.Errorf("%s: result %d", name, got)
		}
		server.Close()
	}
}
