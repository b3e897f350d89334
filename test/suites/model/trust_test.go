package model

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// withPlugs is a power file that gives n0 the first plug, n1 the second, and so on.
func withPlugs(plugs ...string) string {
	file := "devices:\n"
	for i, plug := range plugs {
		file += fmt.Sprintf("- {node: n%d, agent: sh, parameters: {plug: %s, password: Canary7x}}\n", i, plug)
	}
	return file
}

var (
	rightEntries   = withPlugs("n0", "n1", "n2", "n3", "n4")
	swappedEntries = withPlugs("n0", "n1", "n2", "n4", "n3")
)

// drainForTest leaves the machine to ha-sidecar, which a drain for maintenance does not.
func (w *world) drainForTest(node string) {
	w.t.Helper()
	m := w.machine(node)
	w.do(func() { w.drain(m); m.inMaintenance = false })
	w.await("the node is drained", 2*time.Minute, func() bool { return len(w.podsToDrain(m)) == 0 && w.allRun() })
}

// testPower follows the manual, and then forgets the calls of the test.
func (w *world) testPower(node string, wantPassed bool) {
	w.t.Helper()
	w.drainForTest(node)
	if out, err := w.prove(node, 0); (err == nil) != wantPassed {
		w.t.Fatalf("error %v after\n%s", err, out)
	}
	w.do(func() { w.editNode(node, func(n *v1.Node) { n.Spec.Unschedulable = false }) })
	w.await("the cluster is whole", 2*time.Minute, w.isWhole)
	w.do(func() { w.addWorkload("db-new-"+fmt.Sprint(w.steps), node, blockDriver); w.calls = nil })
	w.run(reloadInterval + time.Second)
}

// problem returns the message of the problem with that code, or "".
func (w *world) problem(code string) string {
	problems := w.status().Instance.Problems
	if i := slices.IndexFunc(problems, func(p status.Problem) bool { return p.Code == code }); i >= 0 {
		return problems[i].Message
	}
	return ""
}

func TestNothingIsSwitchedOffByEntriesThatHaveFailedTheirTest(t *testing.T) {
	for name, tc := range map[string]struct{ file, later, cut string }{
		"the tested node":     {file: swappedEntries, cut: "n4"},
		"the other node":      {file: swappedEntries, cut: "n3"},
		"shifted entries":     {file: withPlugs("n0", "n1", "n3", "n4", "n2"), cut: "n3"},
		"with a new password": {file: swappedEntries, later: strings.ReplaceAll(swappedEntries, "Canary7x", "other, lanplus: 1"), cut: "n4"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{file: tc.file}, func(w *world) {
				w.testPower("n4", false)
				if tc.later != "" {
					w.writeFile(tc.later)
				}
				w.do(func() { w.kill(0) })
				w.cut(tc.cut)
				w.run(2 * time.Minute)
				w.wantSwitched()
				w.wantEvent("NoPowerFence", "failed its power test")
				if got := w.problem("PowerTestFailed"); !strings.Contains(got, "ANOTHER machine") {
					t.Errorf("problem %q", got)
				}
			})
		})
	}
}

func TestCorrectedEntryIsUsedOnceItHasPassed(t *testing.T) {
	play(t, setup{file: swappedEntries}, func(w *world) {
		w.testPower("n4", false)
		w.writeFile(rightEntries)
		w.cut("n4")
		w.run(2 * time.Minute)
		w.wantSwitched()
		w.each(w.reconnect, "n4")
		w.testPower("n4", true)
		w.cut("n4")
		w.awaitTaint("n4")
	})
}

func TestProvenEntryIsUsedBesideOneThatHasFailed(t *testing.T) {
	play(t, setup{file: swappedEntries}, func(w *world) {
		w.testPower("n1", true)
		w.testPower("n4", false)
		w.cut("n1")
		w.awaitTaint("n1")
	})
}

func TestTestThatShowsNothingDoesNotEndAFailure(t *testing.T) {
	play(t, setup{file: swappedEntries}, func(w *world) {
		w.testPower("n4", false)
		w.do(func() { w.devices["n3"] = failsOnce(actionOff, w.wiredTo("n3")) })
		w.testPower("n4", false)
		if w.problem("PowerTestFailed") == "" {
			t.Error("the failure is forgotten")
		}
	})
}

func TestPodIsProtectedOnlyByAProvenEntry(t *testing.T) {
	for name, tc := range map[string]struct {
		file string
		// provesAll is true if the test of one node proves the others.
		provesAll bool
	}{"a pattern": {oneDevice, true}, "names": {rightEntries, false}} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{file: tc.file}, func(w *world) {
				if o := w.forecast("db-0").DeadNode; o.Protected() || o.Result != status.Moves || !strings.Contains(w.problem("PowerUnproven"), "n4") {
					t.Errorf("before any test: %+v", o)
				}
				w.testPower("n4", true)
				if o, problem := w.forecast("db-0").DeadNode, w.problem("PowerUnproven"); o.Protected() != tc.provesAll || strings.Contains(problem, "n4") {
					t.Errorf("after the test of n4: %+v, and problem %q", o, problem)
				}
				if stored := fakeapi.Get[v1.ConfigMap](w.api, namespace, "ha-sidecar-power-proofs"); stored == nil || strings.Contains(stored.String(), "Canary7x") {
					t.Errorf("stored: %v", stored)
				}
			})
		})
	}
}

func TestRequiredProofIsAwaited(t *testing.T) {
	play(t, setup{file: oneDevice + "requireProof: true"}, func(w *world) {
		w.cut("n0")
		w.run(2 * time.Minute)
		w.wantSwitched()
		w.wantEvent("NoPowerFence", "requireProof")
		w.finish()
		w.testPower("n4", true)
		w.cut("n0")
		w.awaitTaint("n0")
	})
}

func TestProofEndsWhenTheNodeIsOnAnotherMachine(t *testing.T) {
	play(t, setup{file: rightEntries + "requireProof: true"}, func(w *world) {
		w.testPower("n4", true)
		w.do(func() { w.editNode("n4", func(node *v1.Node) { node.Status.NodeInfo.SystemUUID = "another" }) })
		w.cut("n4")
		w.run(2 * time.Minute)
		w.wantSwitched()
	})
}

// interruptTest kills the test of n4 just after its "off".
func (w *world) interruptTest() {
	w.t.Helper()
	w.drainForTest("n4")
	w.do(func() {
		w.intercept = func(op operation) error {
			if op.by.isCommand && op.name == string(actionOff) {
				defer w.do(func() { op.by.kill(); w.intercept = nil })
			}
			return op.perform()
		}
	})
	if _, err := w.prove("n4", 0); err == nil {
		w.t.Fatal("the test has passed")
	}
}

func TestLeaderStartsTheMachineOfAnInterruptedTest(t *testing.T) {
	for name, tc := range map[string]struct {
		setup   setup
		machine string
	}{
		"the right machine": {setup{file: rightEntries, mode: plan.ModeObserve}, "n4"},
		// n3 fails meanwhile, and its own entry would switch n4 off.
		"another machine": {setup{file: swappedEntries}, "n3"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, tc.setup, func(w *world) {
				w.interruptTest()
				w.await("the cluster is whole", 6*time.Minute, w.isWhole)
				w.wantSwitched("off "+tc.machine, "on "+tc.machine)
				w.wantEvent("n4 PowerTestInterrupted")
				if failed := w.problem("PowerTestFailed") != ""; failed != (tc.machine != "n4") {
					t.Errorf("the entry counts as failed: %t", failed)
				}
			})
		})
	}
}

func TestInterruptedTestWhoseDeviceIsSilentIsAProblem(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.interruptTest()
		w.do(func() { w.devices["n4"] = refuses })
		w.run(5 * time.Minute)
		w.wantEvent("PowerTestUnfinished", "no answer")
		if got := w.problem("PowerTestUnfinished"); !strings.Contains(got, "n4") {
			t.Errorf("problem %q", got)
		}
	})
}

func TestOneNodeIsTestedAtATime(t *testing.T) {
	play(t, setup{idle: true}, func(w *world) {
		w.interruptTest()
		w.drainForTest("n3")
		if _, err := w.prove("n3", 0); err == nil || !strings.Contains(err.Error(), "one node at a time") {
			t.Errorf("error %v", err)
		}
		w.run(5 * time.Minute)
		if _, err := w.prove("n3", 0); err != nil {
			t.Errorf("once the first test counts as interrupted: %v", err)
		}
		w.wantSwitched("off n4", "on n4", "off n3", "on n3")
	})
}
