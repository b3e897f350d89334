package model

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// cooldown is the default of --storm-cooldown.
const cooldown = 5 * time.Minute

// isDownOnPurpose reports whether a user, an autoscaler or a platform has visibly taken a node out of use.
func (w *world) isDownOnPurpose(m *machine) bool {
	node := w.nodes[m.name]
	setAside := node.Spec.Unschedulable || node.Annotations[volume.AnnotationPaused] != "" || !m.hasJoined || nodestate.IsBeingRemoved(node)
	return setAside || m.leftToUser || isDeclaredOff(node)
}

func isDeclaredOff(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return isUsersTaint(t) || strings.HasSuffix(t.Key, "/shutdown") })
}

// isExcluded reports whether a node that is down is no sign of a mass failure.
func (w *world) isExcluded(m *machine) bool {
	node := w.nodes[m.name]
	// The power is read once a minute, so a start shows only then, or when the kubelet renews.
	startIsUnseen := m.readOffAt.After(m.renewed) && time.Since(m.readOffAt) < time.Minute+renewInterval
	seemsOff := !m.on || startIsUnseen
	readsOff := seemsOff && m.hasPower() && node.Annotations[powerproof.AnnotationReadOn] != ""
	if hasPowerTaint(node) || isDeclaredOff(node) || readsOff {
		return true
	}
	canMove := func(pod *v1.Pod) bool {
		if w.mustStay != nil && w.mustStay(pod) {
			return false
		}
		return len(pod.Spec.Volumes) > 0 && !kube.Finished(pod) && !w.forced.Has(pod.UID) && w.findNode(pod) != ""
	}
	if slices.ContainsFunc(w.podsOn(m.name), canMove) && !isBeingFenced(node) {
		return false
	}
	state := nodestate.Reported(node)
	longDown := !state.Ready() && time.Since(state.Since) >= cooldown
	return w.isDownOnPurpose(m) || longDown || hold.HasMovedPodsOff(node)
}

// hasLimitOfSilentNodes reports whether a machine counts against --max-silent-nodes=49%, which majorityWorks checks.
func (w *world) hasLimitOfSilentNodes(m *machine) bool {
	return slices.Contains(w.commonFlags, forRacks) && time.Since(m.unansweredAt) < visibleWithin
}

// hadTimeToReturn reports whether a machine is in a reboot that it has announced, or shows life and has stopped renewing
// well before another node. Only ha-sidecar's own wait keeps its pods there.
func (w *world) hadTimeToReturn(m *machine, other string) bool {
	if w.nodes[other] == nil || m.name == other {
		return false
	}
	rebooting := time.Since(m.announcedAt) < nodestate.BootTime+visibleWithin
	showsLife := m.cut && m.portWhileCut != portHangs
	failedEarlier := showsLife && w.machine(other).renewed.Sub(m.renewed) >= 2*renewInterval
	return rebooting || failedEarlier
}

// majorityWorks reports whether more than half of the nodes that are meant to work do, as far as the caches must show.
func (w *world) majorityWorks() bool {
	working, down := 0, 0
	for _, m := range w.machines {
		switch {
		case w.nodes[m.name] == nil:
		case time.Since(m.renewed) <= visibleWithin:
			working++
		case !w.isDownOnPurpose(m) && !m.startedByUser:
			down++
		}
	}
	return down <= 1 || working > down
}

var limitOfOne = []string{"--max-failing-nodes=1"}

func TestNodeThatStaysDeadAfterAMassFailureIsFencedAMinuteLater(t *testing.T) {
	for name, s := range map[string]setup{"power": {}, "storage": {sidecar: true, idle: true, storageFence: classfence.Detach}} {
		t.Run(name, func(t *testing.T) {
			play(t, s, func(w *world) {
				w.cut("n1", "n2", "n3")
				w.run(70 * time.Second)
				w.do(func() { w.reconnect(w.machine("n2")); w.reconnect(w.machine("n3")) })
				w.await("the pod of n1 runs elsewhere", 100*time.Second, w.allRun)
			})
		})
	}
}

func TestMachineThatIsOffAndEmptyLeavesTheLimitToOthers(t *testing.T) {
	for name, tc := range map[string]struct {
		file string
		park func(*world, *machine)
	}{
		"tainted by a user":  {park: (*world).taintByHand},
		"drained and paused": {park: func(w *world, m *machine) { w.maintain(m, (*world).park) }},
		"it does not start": {park: func(w *world, m *machine) {
			m.cut, w.devices[m.name] = true, func(ctx context.Context, a action) error {
				if a == actionOn {
					return nil
				}
				return w.wiredTo(m.name)(ctx, a)
			}
		}},
		"fenced for good": {file: oneDevice + "powerOn: false\n", park: func(_ *world, m *machine) { m.cut = true }},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{nodes: 6, file: tc.file, flags: limitOfOne}, func(w *world) {
				w.do(func() { tc.park(w, w.machine("n5")) })
				w.run(3 * time.Minute)
				w.cut("n0")
				w.await("n0 is fenced", time.Minute, func() bool { return w.isTainted("n0") })
			})
		})
	}
}
