package hacontroller

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// fakeNetworkFencer records its fence on the Node, like the real one.
type fakeNetworkFencer struct {
	*fakeFencer
	// stuck: the storage does not give access back.
	stuck atomic.Bool
	// shared: another driver still needs the address fenced.
	shared atomic.Bool
	// heldThen is whether the node was held when it got access back.
	heldThen atomic.Bool
}

func cutOffNode(n *v1.Node) {
	if n.Annotations == nil {
		n.Annotations = map[string]string{}
	}
	n.Annotations[volume.NetworkFenceKey(driver)] = "{}"
}

func (c *fakeNetworkFencer) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	c.w.editNode(cutOffNode)
	return c.fakeFencer.Fence(ctx, va)
}

func (c *fakeNetworkFencer) Unfence(ctx context.Context, node string) error {
	if c.stuck.Load() {
		return errors.New("the storage is busy")
	}
	if c.shared.Load() {
		return volume.ErrAddressFenced
	}
	c.heldThen.Store(hold.Exists(c.w.node(), driver))
	return c.fakeFencer.Unfence(ctx, node)
}

// A Ready node is never cut off: it would lose all its volumes for the sake of one.
func TestNetworkFenceIsNotUsedOnAReadyNode(t *testing.T) {
	for name, pods := range map[string][]*v1.Pod{"its pod does not stop": {aPod("p", "a")}, "its pod is gone": nil} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(true), []string{"a"}, pods...)
			s.start(WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer}))
			s.signal("a")
			advance(3 * DefaultEvictDeadline)
			s.stop()
			s.exists("va-a-n1", true)
			if len(s.fencer.fenced) > 0 || s.writeCount("patch volumeattachments") > 0 {
				t.Errorf("fenced %q, writes %q", s.fencer.fenced, s.log())
			}
		})
	}
}

func TestNodeThatReportsNotReadyIsAskedAndNotCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := aNode(true, func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionFalse })
		s := newFixture(t, node, []string{"a"}, aPod("p", "a"))
		s.start(WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer}))
		s.signal("a")
		advance(3 * DefaultEvictDeadline)
		s.stop()
		if len(s.fencer.fenced) > 0 || s.writeCount("evict p") == 0 {
			t.Errorf("fenced %q, writes %q", s.fencer.fenced, s.log())
		}
	})
}

// The node gets access back, acknowledged, before pods may use it again.
func TestNetworkFenceIsLiftedBeforeTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		cut := &fakeNetworkFencer{fakeFencer: s.fencer}
		cut.stuck.Store(true)
		s.start(WithFence(volume.ScopeDriver, cut))
		s.signal("a")
		s.exists("va-a-n1", false)
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.editNode(func(n *v1.Node) { setReady(n); n.Status.NodeInfo.BootID = "boot-2" })
		advance(time.Minute)
		s.held(true)
		if s.eventCount("UnfenceFailed n1") != 1 || !hold.IsCutOff(s.node(), driver) {
			t.Errorf("events %q, annotations %v", s.events, s.node().Annotations)
		}
		cut.stuck.Store(false)
		advance(10 * time.Minute)
		s.stop()
		s.held(false)
		if s.fencer.lifted() != 1 || !cut.heldThen.Load() || hold.IsCutOff(s.node(), driver) {
			t.Errorf("lifted %d times, held then: %v, annotations %v", s.fencer.lifted(), cut.heldThen.Load(), s.node().Annotations)
		}
	})
}

// A hold without volumes lasts while the node's address is fenced for another, which is no failure.
func TestHoldWaitsForAFencedAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, func(n *v1.Node) {
			n.Spec.Taints = []v1.Taint{{Key: volume.HoldKey(driver), Effect: v1.TaintEffectNoSchedule}}
		}), []string{"a"})
		cut := &fakeNetworkFencer{fakeFencer: s.fencer}
		cut.shared.Store(true)
		s.start(WithFence(volume.ScopeDriver, cut))
		advance(10 * time.Minute)
		if !hold.Exists(s.node(), driver) || s.eventCount("UnfenceDelayed n1") != 1 || s.eventCount("UnfenceFailed n1") != 0 {
			t.Errorf("events %q, taints %v", s.events, s.node().Spec.Taints)
		}
		cut.shared.Store(false)
		advance(DefaultReconcileInterval)
		s.stop()
		if hold.Exists(s.node(), driver) {
			t.Errorf("taints %v", s.node().Spec.Taints)
		}
	})
}

// After a switch to another type of fence, a node that is still cut off stays held.
func TestNetworkFenceThatNothingCanLiftKeepsTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.editNode(func(n *v1.Node) { setReady(n); cutOffNode(n); n.Status.NodeInfo.BootID = "boot-2" })
		advance(time.Minute)
		s.stop()
		s.held(true)
		if s.eventCount("UnfenceFailed n1") != 1 || s.fencer.lifted() != 0 {
			t.Errorf("events %q, lifted %d times", s.events, s.fencer.lifted())
		}
	})
}

// A user has taken the hold away, and the node is still cut off: the annotation lifts that.
func TestNetworkFenceWithoutAHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, cutOffNode), []string{"a"})
		s.start(WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer}))
		advance(time.Minute)
		if s.fencer.lifted() != 0 {
			t.Error("the node got access back, and nothing shows that it is clean")
		}
		s.editNode(func(n *v1.Node) { n.Annotations[volume.AnnotationUnfence] = "rebooted" })
		synctest.Wait()
		s.stop()
		if s.fencer.lifted() != 1 || hold.IsCutOff(s.node(), driver) {
			t.Errorf("lifted %d times, annotations %v", s.fencer.lifted(), s.node().Annotations)
		}
	})
}

// The Node is deleted, which is how clouds treat a machine that fails, and the machine is back
// after a reboot: the storage still refuses it, so it is held until that has ended.
func TestNetworkFenceIsLiftedThoughTheNodeWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		cut := &fakeNetworkFencer{fakeFencer: s.fencer}
		s.start(WithFence(volume.ScopeDriver, cut))
		s.signal("a")
		s.exists("va-a-n1", false)
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.remove(nodesGVR, "", node1)
		advance(time.Minute)
		s.client.Add(aNode(true, func(n *v1.Node) { n.UID, n.Status.NodeInfo.BootID = "node-1-again", "boot-2" }))
		advance(time.Minute)
		s.stop()
		s.held(false)
		if s.fencer.lifted() != 1 || !cut.heldThen.Load() || hold.IsCutOff(s.node(), driver) {
			t.Errorf("lifted %d times, held then: %v, annotations %v", s.fencer.lifted(), cut.heldThen.Load(), s.node().Annotations)
		}
	})
}

// The call could land after the one that lifts the fence.
func TestNetworkFenceIsNotLiftedWhileACallIsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, shutDown), []string{"a"}, aPod("p", "a"))
		s.fencer.hang = make(chan struct{})
		s.start(WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer}), WithFenceTimeout(time.Hour))
		s.signal("a")
		advance(time.Minute)
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.editNode(func(n *v1.Node) { setReady(n); n.Status.NodeInfo.BootID = "boot-2" })
		advance(time.Minute)
		s.held(true)
		s.wantEvents(0, "UnfenceFailed")
		close(s.fencer.hang)
		advance(time.Second)
		s.held(false)
	})
}

// The pod of volume b stays, and loses it all the same.
func TestNetworkFenceHoldsAllVolumesThatItCutsOff(t *testing.T) {
	for _, network := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			s.client.Add(append(aVolume("b"), aPod("q", "b"))...)
			s.fencer.hang = make(chan struct{})
			fence := WithFencer(s.fencer)
			if network {
				fence = WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer})
			}
			s.start(fence)
			s.signal("a")
			if got := hold.Of(s.node(), driver).CoversAsFenced([]string{"a", "b"}); got != network {
				t.Errorf("network fence: %v, both held as fenced: %v", network, got)
			}
			close(s.fencer.hang)
			advance(time.Minute)
			s.exists("p", false)
			s.exists("q", true)
			s.exists("va-b-n1", true)
		})
	}
}

// The pod that stayed cannot mount its volume until the fence is lifted.
func TestNetworkFenceDoesNotWaitForAVolumeThatItCutsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.client.Add(append(aVolume("b"), aPod("q", "b"))...)
		s.start(WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer}),
			WithRecovery(func(handle volume.Handle, _ string) bool { return handle == "h-a" }),
			WithNodeClean(func(handle volume.Handle, _ string, _ time.Time) bool { return handle == "h-a" }))
		s.signal("a")
		s.editNode(setReady)
		advance(time.Minute)
		s.held(true) // it is still mounted
		s.editNode(func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-2" })
		advance(time.Minute)
		s.held(false)
		if n := s.fencer.lifted(); n != 1 {
			t.Errorf("lifted %d times", n)
		}
	})
}
