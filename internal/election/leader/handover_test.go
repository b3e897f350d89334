package leader

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The next leader learns whether calls may still be in flight.
func TestCleanHandover(t *testing.T) {
	const settleAfter = time.Hour
	quiet := func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	}
	lead := func(t *testing.T, s *server, name string, d time.Duration, work func(context.Context) error) bool {
		cfg := config(&link{server: s}, name, "a", "b")
		cfg.SettleAfter = settleAfter
		r := s.startWith(t, cfg, work)
		<-r.leads
		clean := r.Settled()
		time.Sleep(d)
		_ = r.end()
		return clean
	}
	for name, tc := range map[string]struct {
		before func(t *testing.T, s *server)
		want   bool
	}{
		"no previous leader": {func(*testing.T, *server) {}, false},
		"it ended its work":  {func(t *testing.T, s *server) { lead(t, s, "one", settleAfter, quiet) }, true},
		"that was long ago, and attachers without election may have led since": {func(t *testing.T, s *server) {
			lead(t, s, "one", settleAfter, quiet)
			time.Sleep(24 * time.Hour)
		}, false},
		"it ended its work, and so did the one before": {func(t *testing.T, s *server) {
			lead(t, s, "one", settleAfter, quiet)
			lead(t, s, "two", time.Second, quiet)
		}, true},
		"the one before it may still be at work": {func(t *testing.T, s *server) { lead(t, s, "one", time.Minute, quiet) }, false},
		"it failed": {func(t *testing.T, s *server) {
			lead(t, s, "one", settleAfter, func(ctx context.Context) error {
				<-ctx.Done()
				return errors.New("broken")
			})
		}, false},
		"it left work behind": {func(t *testing.T, s *server) {
			lead(t, s, "one", settleAfter, func(ctx context.Context) error {
				<-ctx.Done()
				return ErrUnfinished
			})
		}, false},
		"one of its calls may still take effect": {func(t *testing.T, s *server) {
			cfg := config(&link{server: s}, "one", "a", "b")
			cfg.SettleAfter, cfg.Clean = settleAfter, func() bool { return false }
			r := s.startWith(t, cfg, quiet)
			<-r.leads
			time.Sleep(settleAfter)
			_ = r.end()
		}, false},
		"another sidecar led since": {func(t *testing.T, s *server) {
			lead(t, s, "one", settleAfter, quiet)
			peer := s.startWith(t, config(&link{server: s}, "peer", "b"), func(context.Context) error { return errors.New("it writes no label") })
			<-peer.done
			peer.stop()
		}, false},
		"a candidate waited for the second lease and gave up": {func(t *testing.T, s *server) {
			lead(t, s, "one", settleAfter, quiet)
			s.give("b", "other", 3600)
			r := s.start(t, "two", "a", "b")
			time.Sleep(time.Minute)
			_ = r.end()
			s.give("b", "", 1)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				tc.before(t, s)
				if got := lead(t, s, "next", time.Second, quiet); got != tc.want {
					t.Errorf("Settled() = %v, want %v", got, tc.want)
				}
			})
		})
	}
}
