package model

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// The tests of this file disturb a fence at each of its writes and agent calls.

var allSchedules = flag.Bool("all-schedules", false, "let each accident happen both before and after each operation")

// fence is a way in which the fence of n0 can go.
type fence struct {
	setup setup
	// returns is true if the node comes back by itself once a device has been called.
	returns bool
	// operations are those of an undisturbed run.
	operations []string
}

var fences = map[string]fence{
	"plain": {operations: []string{"write", "off", "status", "write", "on", "write", "write"}},
	"second device": {
		setup:      setup{file: twoDevices, prepare: func(w *world) { w.devices["n0"] = failsOnce(actionOff, w.wiredTo("n0")) }},
		operations: []string{"write", "off", "write", "off", "status", "status", "write", "on", "on", "write", "write"},
	},
	"wrong machine": {
		setup: setup{prepare: func(w *world) { w.devices["n0"], w.lying = w.wiredTo("n1"), true }}, returns: true,
		operations: []string{"write", "off", "status", "write", "write", "write", "on", "write"},
	},
}

// disturb plays a fence, and hands its operation number n to handle. It returns all operations.
func (f fence) disturb(t *testing.T, n int, handle func(*world, operation) error) (operations []string) {
	t.Helper()
	play(t, f.setup, func(w *world) {
		w.do(func() {
			w.intercept = func(op operation) error {
				hit := false
				w.do(func() {
					if w.isStepOfFence(op) {
						hit, operations = len(operations) == n, append(operations, op.name)
					}
				})
				if !hit {
					return op.perform()
				}
				w.logf("operation %d, %s, is disturbed", n, op.name)
				return handle(w, op)
			}
		})
		w.cut("n0")
		if f.returns {
			w.awaitTaint("n0")
			w.do(func() { w.reconnect(w.machine("n0")) })
			w.await("power fencing stops", time.Minute, w.isStopped)
		}
		w.await("the pods run again", 6*time.Minute, func() bool { return len(operations) > n && (w.allRun() || w.machine("n0").leftToUser) })
		if n < 0 {
			w.await("the fence ends", 3*time.Minute, w.isWhole)
		}
		w.finish()
	})
	return operations
}

// isStepOfFence leaves out what runs beside the fence of n0, in no fixed order: the check of its devices, and the
// count of power-offs.
func (w *world) isStepOfFence(op operation) bool {
	if op.object == "configmaps" {
		return w.isTainted("n0") && nodestate.Reported(w.nodes["n0"]).Ready()
	}
	return nodeOfPlug(op.object) == "n0" && isPartOfFence(w, op)
}

// disturbEach runs one test for each operation of the fence.
func (f fence) disturbEach(t *testing.T, name string, handle func(*world, operation) error) (runs int) {
	t.Helper()
	for n, op := range f.operations {
		t.Run(fmt.Sprint(name, " ", n, " ", op), func(t *testing.T) { f.disturb(t, n, handle) })
	}
	return len(f.operations)
}

// aroundEach lets something happen to n0 just before, and just after, each operation.
func (f fence) aroundEach(t *testing.T, happen func(*world, *machine)) (runs int) {
	t.Helper()
	return f.beforeEach(t, happen) + f.afterEach(t, happen)
}

func (f fence) beforeEach(t *testing.T, happen func(*world, *machine)) (runs int) {
	t.Helper()
	return f.disturbEach(t, "before", func(w *world, op operation) error {
		w.do(func() { happen(w, w.machine("n0")) })
		if op.by.isDead() {
			return errCut
		}
		return op.perform()
	})
}

func (f fence) afterEach(t *testing.T, happen func(*world, *machine)) (runs int) {
	t.Helper()
	return f.disturbEach(t, "after", func(w *world, op operation) error {
		defer w.do(func() { happen(w, w.machine("n0")) })
		return op.perform()
	})
}

func (r *replica) isDead() (dead bool) {
	r.w.do(func() { dead = r.dead })
	return dead
}

func TestOperationsOfAFence(t *testing.T) {
	for name, f := range fences {
		t.Run(name, func(t *testing.T) {
			if got := f.disturb(t, -1, nil); !slices.Equal(got, f.operations) {
				t.Errorf("operations %q, want %q", got, f.operations)
			}
		})
	}
}

func TestLeaderDiesAroundEachOperation(t *testing.T) {
	runs := 0
	for name, f := range fences {
		t.Run(name, func(t *testing.T) {
			runs += f.aroundEach(t, func(w *world, _ *machine) { w.kill(5 * time.Second) })
		})
	}
	t.Logf("the leader was killed at %d points", runs)
}

// accidents happen to a machine or its Node.
var accidents = map[string]func(*world, *machine){
	"it returns": (*world).reconnect,
	"it renews its Lease once": func(w *world, m *machine) {
		if m.on && m.started && !w.apiDown {
			w.renew(m)
		}
	},
	"it returns with a new boot": func(w *world, m *machine) {
		w.reboot(m)
		w.reconnect(m)
	},
	"a user starts it":          (*world).powerOn,
	"a user taints it":          (*world).taintByHand,
	"a user removes the taint":  func(w *world, m *machine) { w.removeTaints(m.name, nodestate.IsFenceTaint) },
	"a user removes the record": removeRecord,
	"its Node is deleted":       (*world).deleteNode,
	"its Node is replaced": func(w *world, m *machine) {
		w.deleteNode(m)
		node := newNode(m)
		node.Status.Conditions = ready(v1.ConditionUnknown)
		w.api.Add(node)
	},
}

// removeRecord leaves the machine to the user, unless the taint still shows the fence.
func removeRecord(w *world, m *machine) {
	m.leftToUser = m.leftToUser || !w.isTainted(m.name)
	w.annotate(m.name, powerfence.AnnotationRecord, "")
}

func TestAccidentAroundEachOperation(t *testing.T) {
	for name, accident := range accidents {
		t.Run(name, func(t *testing.T) {
			fences["plain"].beforeEach(t, accident)
			if *allSchedules {
				fences["plain"].afterEach(t, accident)
			}
		})
	}
}

// mishaps happen to an operation.
var mishaps = map[string]func(*world, operation) error{
	"lost": func(*world, operation) error { return errCut },
	"answer lost": func(_ *world, op operation) error {
		_ = op.perform()
		return errCut
	},
	"fails and lands late": func(w *world, op operation) error {
		w.later(50*time.Second, func() { _ = op.perform() })
		return errCut
	},
	"lands after its leader has died": func(w *world, op operation) error {
		w.do(func() { w.kill(0) })
		time.Sleep(55 * time.Second)
		return op.perform()
	},
	// The process wakes up, and goes on beside the next leader.
	"its leader is frozen": func(w *world, op operation) error {
		time.Sleep(time.Microsecond) // calls that began together with this one have passed their check of the lease
		w.do(func() { w.depose(15 * time.Second) })
		time.Sleep(45 * time.Second)
		time.AfterFunc(time.Minute, op.by.stop)
		return op.perform()
	},
}

func TestMishapOfEachOperation(t *testing.T) {
	for name, mishap := range mishaps {
		fences["plain"].disturbEach(t, name, mishap)
	}
}
