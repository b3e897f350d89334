package nodestate

import (
	"context"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
)

func TestPortAnswersOnlyIfTheNodesOwnKernelDoes(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := netip.MustParseAddrPort(listener.Addr().String())
	if err := dialTCP(t.Context(), address); err != nil {
		t.Errorf("a port on which no program accepts: %v", err)
	}
	if listener.Close(); connects(t.Context(), address) {
		t.Error("a refusal on the loopback interface counts as an answer")
	}
	for err, want := range map[error]bool{nil: true, syscall.ECONNREFUSED: true, syscall.EHOSTUNREACH: false, context.DeadlineExceeded: false} {
		ctx := standin.NewContext(t.Context(), standin.Set{DialKubelet: func(context.Context, netip.AddrPort) error { return err }})
		if got := connects(ctx, netip.MustParseAddrPort("192.0.2.1:10250")); got != want {
			t.Errorf("%v counts as an answer: %t", err, got)
		}
	}
}

func TestFilteredNodeIsProbedAgainWithBackoff(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		missedFor, probedAgo time.Duration
		due                  bool
	}{
		{0, time.Second, true},
		{10 * time.Second, 5 * time.Second, false},
		{time.Hour, idleInterval, true},
	} {
		l, probedAt := NewLeases(Config{}), now.Add(-c.probedAgo)
		l.seen["n"] = sighting{at: now, renewed: true, lateAfter: time.Minute}
		l.ports["n"] = port{probedAt: probedAt, missedSince: probedAt.Add(-c.missedFor)}
		if due := len(l.findDuePorts(now)) > 0; due != c.due {
			t.Errorf("%+v: due is %v", c, due)
		}
	}
}
