package model

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/failover"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// isParked reports whether a node is down for a cause that its Node shows, and that is no sign of a mass failure.
func (w *world) isParked(m *machine) bool {
	node := w.nodes[m.name]
	setAside := node.Spec.Unschedulable || node.Annotations[volume.AnnotationPaused] != "" || !m.hasJoined
	if hasPowerTaint(node) {
		startedUnseen := !m.started && m.startedByUser
		return setAside || !m.on || startedUnseen
	}
	empty := !slices.ContainsFunc(w.podsOn(m.name), func(pod *v1.Pod) bool { return len(pod.Spec.Volumes) > 0 })
	declaredOff := slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return isUsersTaint(t) || strings.HasSuffix(t.Key, "/shutdown") })
	if declaredOff {
		return true
	}
	return empty && (setAside || len(m.fenced) > 0 && w.majorityWorks())
}

func (w *world) majorityWorks() bool {
	working := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return time.Since(m.renewed) > monitorGrace+visibleWithin })
	return 2*len(working) > len(w.machines)
}

var limitOfOne = []string{"--max-failing-nodes=1"}

func TestNodeThatStaysDeadAfterAMassFailureIsFencedAMinuteLater(t *testing.T) {
	for name, s := range map[string]setup{"power": {}, "storage": {sidecar: true, idle: true, storageFence: failover.FenceUnpublish}} {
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
