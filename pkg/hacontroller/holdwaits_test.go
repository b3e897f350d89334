package hacontroller

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestHoldAsksForARebootOnlyWhileThatHelps(t *testing.T) {
	runCase(t, "network fence", func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		fencer := &fakeNetworkFencer{fakeFencer: s.fencer}
		s.start(WithFence(volume.ScopeDriver, fencer))
		s.signal("a")
		want := func(reason, lastError string) {
			t.Helper()
			advance(2 * time.Minute)
			waits := s.hac.Waits()
			if len(waits) != 1 || waits[0].Reason != reason {
				t.Fatalf("waits %+v, want %s", waits, reason)
			}
			if w := waits[0]; !strings.Contains(w.LastError, lastError) || strings.Contains(w.Remedy, "reboot") != (reason == "HeldUntilClean") {
				t.Errorf("wait %+v", w)
			}
		}
		want("HeldUntilReady", "")
		s.editNode(func(n *v1.Node) { n.Status.Conditions = aNode(true).Status.Conditions })
		want("HeldUntilClean", "")
		fencer.shared.Store(true)
		s.healthy.Store(true)
		s.editNode(func(n *v1.Node) { n.Status.NodeInfo.BootID = "later" })
		want("HeldForAddress", "")
		fencer.stuck.Store(true)
		fencer.shared.Store(false)
		want("UnfenceFailed", "the storage is busy")
		fencer.stuck.Store(false)
		advance(2 * time.Minute)
		if waits := s.hac.Waits(); len(waits) > 0 {
			t.Errorf("waits %+v after the release", waits)
		}
	})
}
