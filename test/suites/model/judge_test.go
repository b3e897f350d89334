package model

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// These tests check the judge of W14. No ha-sidecar runs in them: each does by hand what a faulty one might do.

// playJudged has the StatefulSet db-peers on n1, n2 and n3.
func playJudged(t *testing.T, scenario func(*causes)) {
	t.Helper()
	play(t, setup{idle: true, nodeMonitor: true, fixedPlacement: true}, func(w *world) {
		w.do(func() { w.addPeers("db-peers", "n1", "n2", "n3") })
		w.await("all pods run", time.Minute, w.allRun)
		scenario(newCauses(w))
	})
}

// pullCords returns once Kubernetes has given the nodes up.
func (c *causes) pullCords(nodes ...string) {
	c.each(c.unplug, nodes...)
	c.faulty.Insert(nodes...)
	c.run(time.Minute)
	c.do(c.noteStrikes)
}

func (c *causes) restorePower(nodes ...string) {
	c.each(c.powerOn, nodes...)
	c.faulty.Delete(nodes...)
	c.run(time.Minute)
}

// record observes the world for longer than a move takes.
func (c *causes) record() uptime {
	u := newUptime()
	for range seconds(2 * oneMove) {
		c.do(func() { u.observe(c) })
		c.run(time.Second)
	}
	return u
}

// judgeAgainstAWorkingPod compares the next minutes with a Kubernetes in which the pod works all the time.
func (c *causes) judgeAgainstAWorkingPod(pod string) (losses []int, used []exemption) {
	with := c.record()
	always := map[string][]bool{pod: slices.Repeat([]bool{true}, len(with.runs[pod]))}

	losses, set := with.judge(uptime{runs: always, writes: always}, pod)
	return losses, set.UnsortedList()
}

func (c *causes) wantExcused(pod string, want exemption) {
	c.t.Helper()
	if losses, used := c.judgeAgainstAWorkingPod(pod); len(losses) > 0 || !slices.Equal(used, []exemption{want}) {
		c.t.Errorf("pod %s has %d losses and the exemptions %v, want only %s", pod, len(losses), used, want)
	}
}

func (c *causes) wantRejected(pod string) {
	c.t.Helper()
	if losses, used := c.judgeAgainstAWorkingPod(pod); len(losses) == 0 {
		c.t.Errorf("the judge accepts the outage of pod %s, with the exemptions %v", pod, used)
	}
}

func TestJudgeRejectsPeersThatAreDeadlockedByTheirEviction(t *testing.T) {
	playJudged(t, func(c *causes) {
		c.pullCords("n1", "n2", "n3")
		c.do(func() { c.setStorage(storageFails) })
		c.restorePower("n1", "n2", "n3")

		c.do(func() {
			for _, peer := range c.peersOf("db-peers-0") {
				c.editPod(peer, terminate)
			}
			c.setStorage(storageWorks)
		})

		c.wantRejected("db-peers-1")
	})
}

func TestJudgeExcusesAPodBehindALowerOrdinalOnAFailedNode(t *testing.T) {
	playJudged(t, func(c *causes) {
		c.pullCords("n1", "n2")
		c.do(func() { c.forceDelete("db-peers-1") })

		c.wantExcused("db-peers-1", lowerOrdinalIsDown)
	})
}

func TestJudgeExcusesNoPodThatWasEvictedFromAWorkingNode(t *testing.T) {
	playJudged(t, func(c *causes) {
		c.pullCords("n1")
		c.do(func() { c.editPod("db-peers-1", terminate) })

		c.wantRejected("db-peers-1")
	})
}

func TestJudgeRejectsAHoldThatOutlastsItsFailure(t *testing.T) {
	playJudged(t, func(c *causes) {
		c.each(c.confineToZone, "n1")
		c.pullCords("n1")
		c.do(func() {
			c.taintNode(c.machine("n1"), v1.Taint{Key: volume.HoldKey(volume.ClusterName), Effect: v1.TaintEffectNoSchedule})
			c.forceDelete("db-1")
		})
		c.wantExcused("db-1", "onlyTheFailedNodeFits")

		c.restorePower("n1")
		c.wantRejected("db-1")
	})
}

func TestJudgeExcusesOnlyTheFinalizerOfAUser(t *testing.T) {
	const ours = "ha-sidecar.io/forgotten"
	playJudged(t, func(c *causes) {
		c.pullCords("n1")
		c.do(func() {
			c.setFinalizers("db-1", usersFinalizer, ours)
			c.forceDelete("db-1")
		})
		c.wantExcused("db-1", "finalizerKeepsThePod")

		c.do(func() { c.setFinalizers("db-1", ours) })
		c.wantRejected("db-1")
	})
}

func TestPodThatWritesWithoutTheAPIServerIsNotDown(t *testing.T) {
	playJudged(t, func(c *causes) {
		c.each(loseAPIServer, "n1")

		if down := c.record().secondsDown(); down != 0 {
			c.t.Errorf("the pods are down for %d s", down)
		}
	})
}

func TestJudgeRejectsTheLossOfAJobOrAVolumeOnAWorkingNode(t *testing.T) {
	playJudged(t, func(c *causes) {
		c.do(func() { fragilePods{jobOn: "n0", ephemeralOn: "n0"}.addTo(c.world) })
		c.await("all pods run", time.Minute, c.allRun)

		c.each(c.drain, "n0")

		if got, _ := c.record().judgeDestroyed(newUptime()); !slices.Equal(got, []string{"db-cache", "db-job"}) {
			c.t.Errorf("the judge rejects the loss of %v", got)
		}
	})
}
