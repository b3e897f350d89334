package model

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const requireProof = "requireProof: true\n"

// withVMs is a power file that gives n0 the machine of the first number, n1 that of the second, and so on.
func withVMs(numbers ...int) string {
	file := "devices:\n"
	for i, number := range numbers {
		file += fmt.Sprintf("- {node: n%d, agent: proxmox, parameters: {ip: pve, token: 'u@pve!t=Canary7x', plug: 10%d}}\n", i, number)
	}
	return file
}

var rightVMs, swappedVMs = withVMs(0, 1, 2, 3, 4), withVMs(0, 1, 2, 4, 3)

// onVMs gives each machine a UUID, which its Node has in the other byte order.
func onVMs(file string, then ...func(*world)) setup {
	return setup{file: file, prepare: func(w *world) {
		for i, m := range w.machines {
			m.report = agentspec.Report{UUID: fmt.Sprintf("420B0194-7D17-98FD-BED3-42E7B8C0234%d", i), MaySwitch: agentspec.RightGranted}
			w.setSystemUUID(m.name, fmt.Sprintf("94010b42-177d-fd98-bed3-42e7b8c0234%d", i))
		}
		for _, prepare := range then {
			prepare(w)
		}
	}}
}

func (w *world) setSystemUUID(name, uuid string) {
	w.editNode(name, func(node *v1.Node) { node.Status.NodeInfo.SystemUUID = uuid })
}

func cloneN4(w *world) {
	w.machine("n3").report = w.machine("n4").report
	w.setSystemUUID("n3", w.machine("n4").report.UUID)
}

func denyN4(w *world) {
	report := &w.machine("n4").report
	report.MaySwitch, report.Remedy = agentspec.RightDenied, "grant VM.PowerMgmt"
}

func (w *world) wantProblem(code, part string) {
	w.t.Helper()
	if got := w.problem(code); !strings.Contains(got, part) {
		w.t.Errorf("problem %s is %q, want %q", code, got, part)
	}
}

func TestAgentThatNamesItsMachineIsProvenWithoutAReboot(t *testing.T) {
	play(t, onVMs(requireProof+rightVMs), func(w *world) {
		w.run(time.Minute)
		if o, problem := w.forecast("db-0").DeadNode, w.problem(status.PowerUnproven); !o.Protected() || problem != "" {
			t.Errorf("%+v, and problem %q", o, problem)
		}
		w.cut("n0")
		w.awaitTaint("n0")
		w.finish()
		w.wantSwitched("off n0", "on n0")
	})
}

func TestNextLeaderProvesTheEntryOfANodeThatIsDown(t *testing.T) {
	s := onVMs(requireProof + rightVMs)
	s.idle = true
	play(t, s, func(w *world) {
		w.cut("n0")
		w.run(time.Minute)
		w.do(w.startLeader)
		w.await("n0 is tainted", 40*time.Second, func() bool { return w.isTainted("n0") })
	})
}

func TestEntryThatNoComparisonProvesSwitchesNothingOff(t *testing.T) {
	for name, tc := range map[string]struct {
		setup      setup
		code, want string
	}{
		"swapped":  {onVMs(swappedVMs), status.PowerWrongMachine, "n4 (agent proxmox names the machine of node n3)"},
		"no right": {onVMs(rightVMs, denyN4), status.PowerNotPermitted, "grant VM.PowerMgmt"},
		"clones":   {onVMs(requireProof+rightVMs, cloneN4), status.PowerUnproven, "both have"},
		"swapped with one that has no UUID": {
			onVMs(swappedVMs, func(w *world) { w.machine("n3").report.UUID = "" }), status.PowerWrongMachine, "n3 (",
		},
		"a kubelet claims another machine": {
			onVMs(rightVMs, func(w *world) { w.setSystemUUID("n4", w.machine("n1").report.UUID) }), status.PowerWrongMachine, "n4 (",
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, tc.setup, func(w *world) {
				w.run(30 * time.Second)
				w.wantProblem(tc.code, tc.want)
				if o := w.forecast("db-4").DeadNode; o.Protected() {
					t.Errorf("protected: %+v", o)
				}
				w.cut("n4")
				w.run(90 * time.Second)
				w.wantSwitched()
			})
		})
	}
}

func TestRightThatIsGrantedLaterIsNoticed(t *testing.T) {
	play(t, onVMs(rightVMs, denyN4), func(w *world) {
		w.run(5 * time.Second)
		w.wantEvent("n4 PowerDeviceRefused", "grant VM.PowerMgmt")
		w.each(func(m *machine) { m.report.MaySwitch = agentspec.RightGranted }, "n4")
		w.run(time.Minute)
		if o := w.forecast("db-4").DeadNode; !o.Protected() {
			t.Errorf("not protected: %+v", o)
		}
	})
}

// The number of n0's VM goes to a machine outside the cluster, after the last check.
func TestMachineIsComparedAgainBeforeItsEntryIsReliedOn(t *testing.T) {
	for name, tc := range map[string]struct{ readsOff, cordoned bool }{"off": {}, "reads off": {true, false}, "cordoned": {true, true}} {
		t.Run(name, func(t *testing.T) {
			play(t, onVMs(requireProof+rightVMs), func(w *world) {
				w.run(20 * time.Second)
				w.each(func(m *machine) {
					m.cut, m.isolated, m.report.UUID = true, !tc.cordoned, "564d1234-0000-4000-8000-0123456789ab"
					if tc.readsOff {
						w.devices["n0"] = readsOff
					}
					if tc.cordoned {
						w.editNode("n0", cordon)
					}
				}, "n0")
				w.run(90 * time.Second)
				w.wantSwitched()
				w.wantProblem(status.PowerWrongMachine, "n0")
			})
		})
	}
}

func TestMismatchBeforeAnOffStopsTheUseOfUnprovenEntries(t *testing.T) {
	play(t, onVMs(rightVMs, func(w *world) { w.machine("n4").report.UUID = "" }), func(w *world) {
		w.run(20 * time.Second)
		w.each(func(m *machine) { m.report.UUID = "564d1234-0000-4000-8000-0123456789ab" }, "n0")
		w.cut("n0")
		w.run(90 * time.Second)
		w.each(func(m *machine) { m.cut = false }, "n0")
		w.run(time.Minute)
		w.cut("n4")
		w.run(2 * time.Minute)
		w.wantSwitched()
		w.wantEvent("n0 PowerDeviceRefused", "564d1234")
	})
}

func TestMachineThatGetsTheNumberOfAFencedOneIsNotStarted(t *testing.T) {
	play(t, onVMs(rightVMs), func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.each(func(m *machine) { m.report.UUID = "564d1234-0000-4000-8000-0123456789ab" }, "n0")
		w.run(3 * time.Minute)
		w.wantSwitched("off n0")
		w.wantProblem(status.PowerWrongMachine, "n0")
	})
}

func TestMachineIsStartedOnlyOnceItsAgentHasNamedItAgain(t *testing.T) {
	play(t, onVMs(rightVMs), func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.do(func() {
			w.intercept = func(op operation) error {
				if op.name == agentspec.ActionIdentify {
					return errors.New("throttled")
				}
				return op.perform()
			}
		})
		w.run(7 * time.Minute)
		w.wantSwitched("off n0")
		w.wantProblem(status.WaitOverdue, "throttled")
		w.do(func() { w.intercept = nil })
		w.finish()
		w.wantSwitched("off n0", "on n0")
	})
}

func TestEntryWithARevokedTokenDoesNotBlockAnotherForTheSameMachine(t *testing.T) {
	valid := strings.TrimPrefix(withVMs(0), "devices:\n")
	revoked := strings.Replace(valid, "Canary7x", revokedSecret, 1)
	for name, entries := range map[string]string{"first": revoked + valid, "last": valid + revoked} {
		t.Run(name, func(t *testing.T) {
			play(t, onVMs("devices:\n"+entries), func(w *world) {
				w.cut("n0")
				w.awaitTaint("n0")
				w.awaitCall("on n0")
				w.finish()
			})
		})
	}
}

func TestNodeThatReturnsDuringTheComparisonStaysOn(t *testing.T) {
	play(t, onVMs(rightVMs), func(w *world) {
		w.onOperation(agentspec.ActionIdentify, 1, func(op operation) error {
			w.each(func(m *machine) { m.cut, m.mute = false, true }, "n0")
			time.Sleep(20 * time.Second)
			return op.perform()
		})
		w.cut("n0")
		w.run(2 * time.Minute)
		w.wantSwitched()
	})
}

func TestSpareEntryOfAnotherMachineIsNeitherAskedNorStarted(t *testing.T) {
	play(t, onVMs(withVMs(0)+strings.TrimPrefix(withVMs(4), "devices:\n")), func(w *world) {
		w.cut("n0")
		w.awaitTaint("n0")
		w.finish()
		w.wantSwitched("off n0", "on n0")
	})
}

func TestComparisonDoesNotEndAFailedTest(t *testing.T) {
	s := onVMs(rightVMs, func(w *world) { w.devices["n4"] = pretends() })
	s.mode = plan.ModeObserve
	play(t, s, func(w *world) {
		w.drainForTest("n4")
		for _, flag := range []string{"--reboot", "--reboot=false"} {
			if out, err := w.command(0, "power", "test", "n4", "--power-config="+w.path, flag); err == nil {
				t.Errorf("with %s:\n%s", flag, out)
			}
		}
		w.run(reloadInterval)
		w.wantProblem(status.PowerTestFailed, "ANOTHER machine")
	})
}

func TestPowerTestComparesWithoutADrain(t *testing.T) {
	for want, s := range map[string]setup{
		"Passed":                 onVMs(rightVMs),
		"the machine of node n3": onVMs(swappedVMs),
		"grant VM.PowerMgmt":     onVMs(rightVMs, denyN4),
		"drain it first":         onVMs(rightVMs, cloneN4),
		"off while node n4 runs": onVMs(rightVMs, func(w *world) { w.devices["n4"] = readsOff }),
	} {
		t.Run(want, func(t *testing.T) {
			s.idle = true
			play(t, s, func(w *world) {
				out, err := w.prove("n4", 0)
				if (err == nil) != (want == "Passed") || !strings.Contains(fmt.Sprint(out, err), want) {
					t.Errorf("error %v after\n%s", err, out)
				}
				w.wantSwitched()
			})
		})
	}
}

func TestSuspendedVMIsSwitchedOffBeforeItsPodsMove(t *testing.T) {
	s := onVMs(requireProof + rightVMs)
	s.platform = "vsphere"
	play(t, s, func(w *world) {
		w.each(func(m *machine) {
			isolate(m)
			w.editNode("n0", func(node *v1.Node) {
				node.Spec.Taints = []v1.Taint{{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: v1.TaintEffectNoSchedule}}
			})
			w.devices["n0"] = func(ctx context.Context, a action) error {
				if a == actionStatus {
					return errors.New("the VM is suspended")
				}
				w.do(func() { delete(w.devices, "n0") })
				return w.wiredTo("n0")(ctx, a)
			}
		}, "n0")
		w.awaitCall("on n0")
		w.wantSwitched("off n0", "on n0")
		w.await("the pods run elsewhere", time.Minute, w.allRun)
	})
}
