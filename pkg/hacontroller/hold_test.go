package hacontroller

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
)

func TestNodeIsHeldAgainThoughItsPodsCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.fencer.failures = 1000
		var away atomic.Bool
		s.client.PrependReactor("*", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
			return away.Load(), nil, errors.New("timeout")
		})
		s.failover()
		advance(5 * time.Second)
		away.Store(true)
		s.remove(nodesGVR, "", node1)
		advance(time.Second)
		s.client.Add(aNode(true, func(n *v1.Node) { n.UID = "made-again" }))
		advance(time.Minute)
		if !hold.Exists(s.node(), driver) {
			t.Error("the new Node is not held")
		}
	})
}

// Volume a waits for its record when the hold for b shows that the node is back.
func TestHoldShowsThatTheNodeIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a"), aPod("q", "b"))
		s.targets.set(targetsOf([]string{"a"}, "uid-p").byPV)
		s.targets.set(targetsOf([]string{"b"}, "uid-q").byPV)
		s.editTargets(forFailedNode)
		var holds atomic.Int32
		s.client.PrependReactor("patch", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
			return holds.Load() < 2, nil, errors.New("timeout")
		})
		s.client.PrependReactor("patch", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			if holds.Add(1) == 2 {
				s.editNode(setReady)
			}
			return false, nil, nil
		})
		s.failover()
		s.signal("b")
		advance(500 * time.Millisecond)
		if holds.Load() != 2 || s.writeCount("fence")+s.writeCount("evict") > 0 {
			t.Errorf("want two holds, and no fence or eviction on the node that is back: %v", s.log())
		}
	})
}

// Another controller keeps removing the taint.
func TestHoldThatDoesNotStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		patches := 0
		s.after = func(line string) error {
			if line == "patch nodes n1" && patches < 60 { // or a hot loop would never end
				patches++
				s.editNode(func(n *v1.Node) { n.Spec.Taints = nil })
			}
			return nil
		}
		s.failover()
		advance(10 * time.Minute)
		s.stop()
		if patches < 5 || patches > 30 {
			t.Errorf("%d patches in ten minutes", patches)
		}
		s.wantEvents(1, "FailoverRefused n1 ")
	})
}
