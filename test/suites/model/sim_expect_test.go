package model

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (w *world) isTainted(name string) bool {
	return w.nodes[name] != nil && hasPowerTaint(w.nodes[name])
}

func (w *world) awaitTaint(name string) {
	w.t.Helper()
	w.await(name+" is tainted", 5*time.Minute, func() bool { return w.isTainted(name) })
}

func (w *world) awaitCall(call string) {
	w.t.Helper()
	w.await("call "+call, 5*time.Minute, func() bool { return w.count(call) > 0 })
}

func (w *world) isStopped() bool {
	return fakeapi.Get[v1.ConfigMap](w.api, namespace, powerfence.StopConfigMap) != nil
}

// count returns how many calls begin with prefix.
func (w *world) count(prefix string) (n int) {
	for _, call := range w.calls {
		if strings.HasPrefix(call, prefix) {
			n++
		}
	}
	return n
}

// wantSwitched compares the calls of "off" and "on" so far.
func (w *world) wantSwitched(want ...string) {
	w.t.Helper()
	var got []string
	w.do(func() {
		got = slices.DeleteFunc(slices.Clone(w.calls), func(call string) bool { return strings.HasPrefix(call, "status") })
	})
	if !slices.Equal(got, want) {
		w.t.Errorf("calls %q, want %q", got, want)
	}
}

// eventsWith returns the events that contain all parts.
func (w *world) eventsWith(parts ...string) []string {
	w.traceMu.Lock()
	defer w.traceMu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.events), func(event string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(event, part) })
	})
}

func (w *world) wantEvent(parts ...string) {
	w.t.Helper()
	if len(w.eventsWith(parts...)) == 0 {
		w.t.Errorf("no event with %q", parts)
	}
}

// runsWell reports whether a workload runs on one node that responds, and has its volume.
func (w *world) runsWell(name string) bool {
	writers := w.writersOf(name)
	if len(writers) > 1 && !w.usesShare(name) {
		return false
	}
	return slices.ContainsFunc(writers, func(m *machine) bool { return !m.cut && !m.broken.Has(name) && !m.runtimeHangs() })
}

func (w *world) allRun() bool {
	return !slices.ContainsFunc(w.allWorkloads(), func(pod *v1.Pod) bool { return w.shouldRun(pod.Name) && !w.runsWell(pod.Name) })
}

// shouldRun reports whether a workload is wanted, and could start on a node that works.
func (w *world) shouldRun(name string) bool {
	return !w.unwanted[name] && !w.givenUp.Has(name) && w.ownFaults[name] != lacksSecret
}

// isInService reports whether a machine runs, and no power fence has left a trace on its Node.
func (w *world) isInService(m *machine) bool {
	node := w.nodes[m.name]
	if !m.on || node == nil || node.Status.NodeInfo.BootID != m.bootID() {
		return false
	}
	return nodestate.Reported(node).Ready() && !hasOutOfService(node) && !isBeingFenced(node)
}

// isWhole reports whether all machines are in service, and all workloads run.
func (w *world) isWhole() bool {
	return w.underWay.Load() == 0 && w.allRun() && !slices.ContainsFunc(w.machines, func(m *machine) bool { return !w.isInService(m) })
}

// finish ends all faults, and requires that the cluster becomes whole. Power fencing is then stopped only if a
// device has lied, and for certain if a node that was tainted for that reports its status. A machine that loses its
// power before then leaves no evidence of the lie, since a Lease names no boot.
func (w *world) finish() {
	w.t.Helper()
	misledBoots, mustStop := sets.New[string](), false
	w.do(func() {
		w.logf("nothing fails any more")
		w.intercept = nil
		w.setStalled(false)
		w.setAPIDown(false)
		for _, m := range w.machines {
			if node := w.nodes[m.name]; node != nil && w.isMisled(node) {
				misledBoots.Insert(m.bootID())
			}
			m.ailments = ailments{}
			clear(m.broken)
			if m.inMaintenance {
				w.uncordon(m)
			}
		}
	})
	w.await("all machines and pods run, without taint or record", 15*time.Minute, func() bool {
		for _, m := range w.machines {
			if node := w.nodes[m.name]; node != nil && misledBoots.Has(node.Status.NodeInfo.BootID) && nodestate.Reported(node).Ready() {
				mustStop = true
			}
			if w.removeTaints(m.name, isUsersTaint); m.leftToUser && w.underWay.Load() == 0 {
				w.powerOn(m)
			}
		}
		return w.isWhole()
	})
	if w.isStopped() && !w.lying {
		w.t.Error("power fencing is stopped, although no device has lied")
	}
	if mustStop && !w.isStopped() {
		w.t.Error("power fencing goes on, although a running node was tainted")
	}
}
