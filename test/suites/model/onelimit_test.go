package model

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// The limit notices a common cause. These scenarios show which failures count together, and which do not.

// reconnectTimeout is the default of --reconnect-timeout.
const reconnectTimeout = time.Minute

// inSecondClass begins the names of the workloads that addToSecondClass adds.
const inSecondClass = "db-second-"

// addToSecondClass gives each of the nodes a workload in another StorageClass of blockDriver.
func (w *world) addToSecondClass(nodes ...string) {
	for _, node := range nodes {
		w.addWorkload(inSecondClass+node, node, blockDriver)
		w.setClass(inSecondClass+node, "second")
	}
}

func (w *world) setSecondClass(state storageState) {
	w.logf("the second class %s", state)
	w.storageOutage = func(_ *machine, workload string) storageState {
		if strings.HasPrefix(workload, inSecondClass) {
			return state
		}
		return storageWorks
	}
}

func TestBrokenStorageClassHoldsUpOnlyItsOwnPods(t *testing.T) {
	for name, tc := range map[string]struct {
		fence string
		nodes int
		// broken has the nodes with a volume of the class, which has the state for brokenFor before n5 fails.
		broken    []string
		state     storageState
		brokenFor time.Duration
		fail      func(*machine)
	}{
		"a dead node, and a storage fence": {"detach", 15, []string{"n1", "n2"}, storageFails, 10 * time.Minute, isolate},
		"a dead node, and the power fence": {"power", 15, []string{"n1", "n2"}, storageFails, 3 * time.Minute, isolate},
		"a lost path, and a storage fence": {"detach", 15, []string{"n1", "n2"}, storageFails, 3 * time.Minute, breakMount},
		"a lost path, and the power fence": {"power", 15, []string{"n1", "n2"}, storageFails, 10 * time.Minute, breakMount},
		"the class stalls":                 {"detach", 15, []string{"n1", "n2"}, storageStalls, 3 * time.Minute, isolate},
		"on more nodes than may fail":      {"power", 9, []string{"n1", "n2", "n3"}, storageFails, 3 * time.Minute, isolate},
	} {
		t.Run(name, func(t *testing.T) {
			s := withEachFence[tc.fence]
			s.nodes, s.nodeMonitor, s.fixedPlacement = tc.nodes, true, true
			s.prepare = func(w *world) {
				w.keepWorkloads("db-4", "db-5", "db-6")
				w.addToSecondClass(tc.broken...)
			}

			play(t, s, func(w *world) {
				w.spreadRenewals()
				w.run(time.Minute)
				w.do(func() { w.setSecondClass(tc.state) })
				w.run(tc.brokenFor)

				w.each(func(m *machine) { w.renew(m); tc.fail(m) }, "n5")
				w.await("the pod of the main class runs elsewhere", time.Minute, func() bool { return w.runsWell("db-5") })
			})
		})
	}
}

func TestWholeStorageWithTwoClassesGetsOneFirstTrial(t *testing.T) {
	for name, tc := range map[string]struct {
		monitored bool
		second    []string
	}{
		"each class has its own nodes":     {true, []string{"n4", "n5", "n6"}},
		"the classes share their nodes":    {true, []string{"n1", "n2", "n3"}},
		"the second is on one node":        {true, []string{"n4"}},
		"the kubelets report the failures": {false, []string{"n4", "n5"}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, fifteenNodes(tc.monitored, "db-1", "db-2", "db-3"), func(w *world) {
				w.do(func() { w.addToSecondClass(tc.second...) })
				w.run(time.Minute)

				w.do(func() { w.setStorage(storageFails) })

				// The trial fails after five minutes.
				w.run(10 * time.Minute)
				w.wantNoStorageFence()
				w.do(func() {
					if w.evictions != 1 {
						t.Errorf("%d pods were evicted, want one as a trial", w.evictions)
					}
				})
			})
		})
	}
}

// keptPods are the ways in which a pod stays on n1 on purpose, although it fails there.
var keptPods = map[string]func(*world){
	"a disruption budget": func(w *world) {
		w.do(func() { w.addBudget("db-1") })
		w.each(breakMount, "n1")
	},
	"an opt-out": func(w *world) {
		w.do(func() { w.editPod("db-1", optOut) })
		w.each(breakMount, "n1")
	},
	"a volume that is being deleted": func(w *world) {
		w.do(func() { fakeapi.Edit(w.api, "", "db-1", func(pv *v1.PersistentVolume) { markDeleted(&pv.ObjectMeta) }) })
		w.each(breakMount, "n1")
	},
	"a Job": func(w *world) {
		w.do(func() { w.addJob("db-job", "n1", time.Hour) })
		w.run(time.Minute)
		w.each(func(m *machine) { m.broken.Insert("db-job") }, "n1")
	},
	"an opt-out on a share, where the kubelet exits": func(w *world) {
		w.do(func() {
			w.addFileUser("notes", "n1")
			w.editPod(w.podOf("notes").Name, optOut)
		})
		w.run(time.Minute)
		w.each(stopKubelet, "n1")
	},
}

func TestPodThatIsKeptOnPurposeDelaysNoLaterFailover(t *testing.T) {
	for name, keep := range keptPods {
		for fence, after := range map[string]time.Duration{"detach": 12 * time.Minute, "power": 3 * time.Minute} {
			t.Run(name+", "+fence, func(t *testing.T) {
				s := withEachFence[fence]
				s.fixedPlacement = true
				play(t, s, func(w *world) {
					w.spreadRenewals()
					keep(w)
					w.run(after)
					w.wantRescueAfter(isolate, "n2", monitorGrace, time.Minute)
				})
			})
		}
	}
}

func TestEmptyNodeWhoseKubeletFailedEarlierKeepsNoOtherMachineOn(t *testing.T) {
	for name, tc := range map[string]struct {
		fail      func(*machine)
		after     time.Duration
		newLeader bool
	}{
		"both kubelets exit":       {fail: stopKubelet, after: 20 * time.Minute},
		"three minutes apart":      {fail: stopKubelet, after: 3 * time.Minute},
		"both lose the API server": {fail: loseAPIServer, after: 7 * time.Minute},
		"under a new leader":       {fail: stopKubelet, after: 7 * time.Minute, newLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{defaultLimit: true, fixedPlacement: true, prepare: func(w *world) { w.keepWorkloads("db-1") }}, func(w *world) {
				w.spreadRenewals()
				w.each(tc.fail, "n3")
				w.run(tc.after)
				if tc.newLeader {
					w.do(func() { w.kill(15 * time.Second) })
					w.run(2 * time.Minute)
				}

				if got := w.forecast("db-1").DeadNode; got.Result != status.Moves {
					t.Errorf("the forecast is %+v", got)
				}
				w.wantRescueAfter(tc.fail, "n1", monitorGrace, reconnectTimeout+oneMove)
			})
		})
	}
}

// returnsWithin is how long after the others a node may take to come back from a mass failure.
const returnsWithin = time.Minute

// The order of goroutines decides whether the power fence or the plan is the first to see the nodes return, so each row
// is played at several moments.
func TestMachineIsSwitchedOffAsSoonAsItsTimeToReturnFromAMassFailureEnds(t *testing.T) {
	for name, tc := range map[string]struct {
		returning []string
		prepare   func(*world)
	}{
		"two of three return":   {returning: []string{"n1", "n2"}},
		"three of four return":  {returning: []string{"n0", "n1", "n2"}},
		"a paused one does not": {returning: []string{"n2"}, prepare: func(w *world) { w.annotate("n1", volume.AnnotationPaused, "repair") }},
	} {
		for lasts := 65 * time.Second; lasts < 75*time.Second; lasts += time.Second {
			t.Run(fmt.Sprint(name, " after ", lasts), func(t *testing.T) {
				play(t, setup{fixedPlacement: true, prepare: tc.prepare}, func(w *world) {
					w.run(30 * time.Second)
					w.cut(slices.Concat(tc.returning, []string{"n1", "n3"})...)
					w.run(lasts)

					w.each(w.reconnect, tc.returning...)
					w.run(returnsWithin - 5*time.Second)
					w.wantSwitched()
					w.await("the dead machine is switched off", 10*time.Second, func() bool { return w.count("off n3") > 0 })
				})
			})
		}
	}
}

func TestFailuresThatComeTogetherAreAMassFailure(t *testing.T) {
	for name, tc := range map[string]struct {
		fail  func(*machine)
		apart time.Duration
		// A new leader starts leaderless after the old one has died, which is leaderDiesAfter the last failure.
		leaderDiesAfter, leaderless time.Duration
	}{
		"at once":                      {fail: isolate},
		"ten seconds apart":            {fail: hangKubelet, apart: 10 * time.Second},
		"the leader dies with them":    {fail: isolate, leaderless: 15 * time.Second},
		"no leader has seen them fail": {fail: hangKubelet, leaderless: 200 * time.Second},
		"the leader changes later":     {fail: isolate, leaderDiesAfter: 3 * time.Minute, leaderless: 15 * time.Second},
	} {
		// A storage fence gets a trial after the cooldown. A power-off is never a trial.
		for fence, quietFor := range map[string]time.Duration{"detach": cooldown, "power": 3 * cooldown} {
			t.Run(name+", "+fence, func(t *testing.T) {
				s := withEachFence[fence]
				s.nodes = 9
				play(t, s, func(w *world) {
					w.spreadRenewals()
					w.each(tc.fail, "n1")
					w.run(tc.apart)
					w.each(tc.fail, "n2")

					w.run(tc.leaderDiesAfter)
					if tc.leaderless > 0 {
						w.do(func() { w.kill(tc.leaderless) })
					}
					w.run(quietFor - tc.leaderDiesAfter)
					w.wantNothingStopped()
				})
			})
		}
	}
}

func TestNodesWithoutTheDriverCountBeforeAMachineIsSwitchedOff(t *testing.T) {
	others := []string{"n2", "n3", "n4"}
	for name, tc := range map[string]struct {
		fail      func(*machine)
		newLeader bool
	}{
		"a partition":              {fail: isolate},
		"the kubelets hang":        {fail: hangKubelet},
		"they lose the API server": {fail: loseAPIServer},
		"under a new leader":       {fail: isolate, newLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			prepare := func(w *world) {
				w.keepWorkloads("db-1")
				for _, node := range others {
					w.removePlugins(w.machine(node))
				}
			}

			play(t, setup{nodes: 10, defaultLimit: true, prepare: prepare}, func(w *world) {
				w.spreadRenewals()
				w.each(tc.fail, slices.Concat([]string{"n1"}, others)...)
				if tc.newLeader {
					w.do(func() { w.kill(3 * time.Minute) })
				}
				w.run(cooldown)
				w.wantNothingStopped()
			})
		})
	}
}

func TestFaultThatNoRebootCuresCostsOneMachine(t *testing.T) {
	for name, tc := range map[string]struct {
		apart     time.Duration
		newLeader bool
	}{
		"in quick succession":     {apart: 150 * time.Second},
		"each under a new leader": {apart: 4 * time.Minute, newLeader: true},
		"long after each other":   {apart: 25 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			// The limit for an hour is raised, so that it cannot be what ends the series.
			play(t, setup{nodes: 9, defaultLimit: true, fixedPlacement: true, file: oneDevice + "maxOffsPerHour: 9\n"}, func(w *world) {
				for _, node := range []string{"n1", "n2", "n3"} {
					w.each(loseCredentials, node)
					w.run(tc.apart)
					if tc.newLeader {
						w.do(func() { w.kill(15 * time.Second) })
					}
				}

				w.run(8 * time.Minute)
				w.await("only n1 was switched off", 0, func() bool { return w.count("off") == 1 && w.count("off n1") == 1 })
			})
		})
	}
}

func TestMassFailureLastsWhateverOneOfItsNodesDoes(t *testing.T) {
	for name, change := range map[string]func(*world){
		"it is deleted": func(w *world) { w.each(w.removeNode, "n2") },
		"it returns for a moment": func(w *world) {
			w.each(w.reconnect, "n2")
			w.run(5 * time.Second)
			w.each(isolate, "n2")
		},
	} {
		for fence, quietFor := range map[string]time.Duration{"detach": 140 * time.Second, "power": 2 * cooldown} {
			t.Run(name+", "+fence, func(t *testing.T) {
				s := withEachFence[fence]
				s.nodes = 9
				play(t, s, func(w *world) {
					w.spreadRenewals()
					w.each(isolate, "n1", "n2")
					w.run(185 * time.Second)

					change(w)
					w.run(quietFor)
					w.wantNothingStopped()
				})
			})
		}
	}
}

func TestOwnWaitsMakeNoMassFailureOfTwoFailuresInARow(t *testing.T) {
	addJobs := func(nodes ...string) func(*world) {
		return func(w *world) {
			for _, node := range nodes {
				w.addJob("db-job-"+node, node, 5*time.Hour)
			}
		}
	}

	for name, tc := range map[string]struct {
		add   func(*world)
		fail  func(*machine)
		first []string
		apart time.Duration
	}{
		"the node of a Job dies":        {addJobs("n1"), isolate, []string{"n1"}, 80 * time.Second},
		"the node of half a set dies":   {func(w *world) { w.addReplicas("db-set", "n0", "n1") }, isolate, []string{"n1"}, 80 * time.Second},
		"a Job has lost its path":       {addJobs("n1"), breakMount, []string{"n1"}, time.Minute},
		"two Jobs have lost their path": {addJobs("n1", "n2"), breakMount, []string{"n1", "n2"}, 10 * time.Minute},
	} {
		for _, fence := range []string{"detach", "power"} {
			t.Run(name+", "+fence, func(t *testing.T) {
				s := withEachFence[fence]
				s.nodes, s.nodeMonitor, s.fixedPlacement = 7, true, true
				s.prepare = func(w *world) {
					w.keepWorkloads("db-3", "db-4")
					tc.add(w)
				}

				play(t, s, func(w *world) {
					w.spreadRenewals()
					w.run(time.Minute)
					w.each(func(m *machine) { w.renew(m); tc.fail(m) }, tc.first...)
					w.run(tc.apart)
					w.wantRescueAfter(isolate, "n3", monitorGrace, time.Minute)
				})
			})
		}
	}
}

func TestStallOfTheWholeStorageThatShowsNodeByNodeGetsNoNetworkFence(t *testing.T) {
	workloads := []string{"db-1", "db-2", "db-3"}
	s := withEachFence["network"]
	s.nodes, s.nodeMonitor = 9, true
	s.prepare = func(w *world) { w.keepWorkloads(workloads...) }

	play(t, s, func(w *world) {
		w.do(func() {
			for _, name := range workloads {
				w.editPod(name, func(pod *v1.Pod) { pod.Annotations = map[string]string{volume.AnnotationStallTimeout: "10m"} })
			}
		})
		w.run(time.Minute)

		began := time.Now()
		showsAfter := map[string]time.Duration{"n2": 130 * time.Second, "n3": 260 * time.Second}
		w.do(func() {
			w.storageOutage = func(m *machine, _ string) storageState {
				if time.Since(began) < showsAfter[m.name] {
					return storageWorks
				}
				return storageStalls
			}
		})

		w.run(16 * time.Minute)
		w.wantNoStorageFence()
	})
}
