package model

import (
	"fmt"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// longhornRepairsWithin is how long a lost path of a Longhorn volume has to last before it is confirmed.
const longhornRepairsWithin = 45 * time.Second

// sourcesOfHealth has whether the node monitor reports a lost path. Otherwise the kubelet does.
var sourcesOfHealth = map[string]bool{"the node monitor": true, "the kubelet": false}

func TestVolumeThatLonghornRepairsInPlaceCostsNoEvictionAndNoHold(t *testing.T) {
	for source, monitored := range sourcesOfHealth {
		for _, lasts := range []time.Duration{5 * time.Second, 25 * time.Second, 40 * time.Second} {
			t.Run(fmt.Sprint(source, " ", lasts), func(t *testing.T) {
				play(t, setup{nodes: 3, defaultLimit: true, driver: longhorn, nodeMonitor: monitored}, func(w *world) {
					w.run(time.Minute)
					wasHeld := false
					w.afterStep = func() { w.do(func() { wasHeld = wasHeld || w.countHeld() > 0 }) }

					w.each(breakMount, "n1")
					w.run(lasts)

					// Longhorn has attached the volume again, and deletes the pod to give it a new mount.
					w.do(func() {
						w.editWorkload("db-1", func(pod *v1.Pod) { pod.Spec.Tolerations = preferOwnNode })
						w.terminatePodOf("db-1")
					})
					w.run(3 * time.Minute)

					w.wantOnlyEvictions(0)
					if wasHeld {
						t.Error("the node was held")
					}
					w.await("the successor runs on the same node", 0, func() bool { return w.worksOn("db-1", w.machine("n1")) })
				})
			})
		}
	}
}

// preferOwnNode lets a successor return to the node of its workload if that can take it. See findNode.
var preferOwnNode = []v1.Toleration{{Key: "example.com/databases", Operator: v1.TolerationOpExists}}

func TestPodLeavesALonghornVolumeThatIsNotRepaired(t *testing.T) {
	for source, monitored := range sourcesOfHealth {
		t.Run(source, func(t *testing.T) {
			play(t, setup{nodes: 3, defaultLimit: true, driver: longhorn, nodeMonitor: monitored}, func(w *world) {
				w.run(time.Minute)
				w.wantRescueAfter(breakMount, "n1", longhornRepairsWithin, longhornRepairsWithin+45*time.Second)
			})
		})
	}
}

func TestOtherDriversDoNotWaitForLonghornsRepair(t *testing.T) {
	play(t, setup{nodes: 3, defaultLimit: true, driver: longhorn}, func(w *world) {
		w.do(func() { w.addShareUser("wiki", "n1", "pages") })
		w.run(time.Minute)
		w.each(func(m *machine) { m.broken.Insert("wiki") }, "n1")
		w.await("the pod runs elsewhere", longhornRepairsWithin-5*time.Second, w.allRun)
	})
}

// addPodsWithoutClaims adds a pod of a DaemonSet, as Longhorn's manager, and three of StatefulSets, whose successors
// have the same names. None tolerates the taint out-of-service.
func (w *world) addPodsWithoutClaims(node string) {
	manager := newPod("longhorn-manager", node, "DaemonSet")
	for _, key := range []string{v1.TaintNodeNotReady, v1.TaintNodeUnreachable} {
		manager.Spec.Tolerations = append(manager.Spec.Tolerations, v1.Toleration{Key: key, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute})
	}
	w.api.Add(manager)

	for i := range 3 {
		name := fmt.Sprint("cache-", i)
		pod := newPodWithClaim(name, node, "StatefulSet", name)
		pod.Spec.Volumes[0].VolumeSource = v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}
		w.addStatefulSet(name, filesDriver, pod)
	}
}

// Longhorn takes a node over only once the Node is not Ready, or the pod of its manager there is gone.
func TestPodsThatTheTaintDeletesGoAtOnceFromAMachineThatIsOff(t *testing.T) {
	for name, tc := range map[string]struct {
		setup  setup
		fail   func(*world, *machine)
		within time.Duration
	}{
		"it is found off":    {setup{driver: longhorn}, (*world).shutDown, 6 * time.Second},
		"it is switched off": {setup{commonFlags: []string{byLease}}, func(_ *world, m *machine) { isolate(m) }, 6 * time.Second},
		// Taint eviction needs three requests for each pod, and sends twenty in a second.
		"the node is full": {setup{driver: longhorn, otherPods: 80}, (*world).shutDown, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			tc.setup.prepare = func(w *world) { w.addPodsWithoutClaims("n0") }
			play(t, tc.setup, func(w *world) {
				w.testPower("n4", true)
				w.spreadRenewals()
				var successorsBefore int
				w.each(func(m *machine) { successorsBefore = w.successors; w.renew(m); tc.fail(w, m) }, "n0")

				w.awaitTaint("n0")
				w.await("the Node is still Ready", 0, func() bool { return nodestate.Reported(w.nodes["n0"]).Ready() })
				w.await("only the pod that tolerates the taint is left", tc.within, func() bool {
					return slices.EqualFunc(w.podsOn("n0"), []string{"daemon"}, func(pod *v1.Pod, name string) bool { return pod.Name == name })
				})

				w.run(2 * time.Minute)
				w.await("each of the five StatefulSets has needed one successor", 0, func() bool { return w.allRun() && w.successors == successorsBefore+5 })
			})
		})
	}
}

func TestPodsWithoutClaimsAreNotForcedFromAMachineThatMayRun(t *testing.T) {
	s := withEachFence["detach"]
	s.commonFlags = []string{byLease}
	s.prepare = func(w *world) { w.addPodsWithoutClaims("n1") }

	play(t, s, func(w *world) {
		w.spreadRenewals()
		w.wantRescueAfter(isolate, "n1", 0, oneMove)
		w.run(7 * time.Minute)
		w.await("only the fenced pod was deleted by force", 0, func() bool { return w.forced.Len() == 1 })
	})
}
