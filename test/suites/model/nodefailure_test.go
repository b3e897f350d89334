package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/failover"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// These tests hold ha-sidecar to what a duration for --node-failure promises.

const (
	nodeFailureFlag = "--node-failure="
	// lateAfter is the age at which a default Lease lacks a renewal.
	lateAfter = 12 * time.Second
	// fencedAbove is by how much an outage must exceed the value to be fenced for certain: the Lease's age, the timeout
	// of the last probe, and one step of the model.
	fencedAbove = lateAfter + 2*time.Second
)

// answers are the values that the manual offers.
var answers = []string{"5s", "lease", "38s"}

// silenceIn returns the duration that the flags give --node-failure, or zero.
func silenceIn(flags []string) time.Duration {
	for _, flag := range flags {
		if value, found := strings.CutPrefix(flag, nodeFailureFlag); found {
			silence, _ := time.ParseDuration(strings.Replace(value, "lease", "10s", 1)) // zero for notready
			return silence
		}
	}
	return 0
}

func (s setup) silenceToFail() time.Duration { return silenceIn(slices.Concat(s.commonFlags, s.flags)) }

// withDrawnSilence replaces byLease. It draws apart from the other numbers, so that a seed keeps its events.
func (h *history) withDrawnSilence(flags []string) []string {
	drawn := slices.Clone(flags)
	h = h.about("silence")
	drawn[slices.Index(drawn, byLease)] = nodeFailureFlag + oneOf(h, "5s", "5s", "lease", "38s", h.seconds(5, 90).String())
	return drawn
}

// silenceSetups are the ways in which a value takes effect. With two nodes, a sidecar goes by the Lease.
func silenceSetups(value string) map[string]setup {
	setups := map[string]setup{
		"power":                  {nodes: 3},
		"detach, quick kubelets": {nodes: 3, detachFence: true, noPower: true, quickKubelets: true},
		"a sidecar on two nodes": {nodes: 2, sidecar: true, idle: true, noPower: true, storageFence: classfence.Detach},
	}
	for name, s := range setups {
		s.defaultLimit = true
		s.commonFlags = []string{nodeFailureFlag + value}
		setups[name] = s
	}
	return setups
}

// interruptAtLeaseAge isolates n1 for a time. Its kubelet then needs some seconds to replace its connection.
func (w *world) interruptAtLeaseAge(age, lasts time.Duration) {
	w.each(w.renew, "n1")
	w.run(age)
	w.each(isolate, "n1")
	w.run(lasts)

	w.each(func(m *machine) { endCut(w, m); loseAPIServer(m) }, "n1")
	w.run(7 * time.Second)
	w.each(func(m *machine) { endCut(w, m) }, "n1")
}

// With 90s, Kubernetes gives the node up during the outage.
func TestOutageBelowTheValueIsNeverFenced(t *testing.T) {
	for _, value := range append(answers, "90s") {
		for name, s := range silenceSetups(value) {
			t.Run(value+"/"+name, func(t *testing.T) {
				play(t, s, func(w *world) {
					w.spreadRenewals()
					for age := time.Duration(0); age < w.machine("n1").renewInterval(); age += 3 * time.Second {
						w.interruptAtLeaseAge(age, s.silenceToFail()-time.Second)
						w.run(time.Minute + 5*time.Second)
					}
					w.wantNothingStopped()
				})
			})
		}
	}
}

// This logs the table of make bench NAME=silence. Each outage begins once in each second of the Lease's period.
func TestWhichOutagesAreFenced(t *testing.T) {
	for _, row := range []struct {
		value         string
		quickKubelets bool
	}{{"notready", false}, {"38s", false}, {"lease", false}, {"5s", false}, {"5s", true}} {
		s := threeMachines(nodeFailureFlag + row.value)
		s.idle = false
		s.quickKubelets = row.quickKubelets

		var cells []string
		for _, seconds := range []int{4, 9, 15, 20, 30, 37, 45, 60} {
			lasts := time.Duration(seconds) * time.Second
			fenced, tries := countFencedOutages(t, s, lasts)
			cells = append(cells, fmt.Sprintf("%v: %d of %d", lasts, fenced, tries))

			silence := s.silenceToFail()
			isSafe := lasts < cmp.Or(silence, silenceCostsAfter)
			isFatal := silence > 0 && lasts >= silence+fencedAbove
			if isSafe && fenced > 0 || isFatal && fenced < tries {
				t.Errorf("with %s, %d of %d outages of %v are fenced", row.value, fenced, tries, lasts)
			}
		}
		t.Logf("%s, quick kubelets %t: %s", row.value, row.quickKubelets, strings.Join(cells, ", "))
	}
}

func countFencedOutages(t *testing.T, s setup, lasts time.Duration) (fenced, tries int) {
	t.Helper()
	for age := time.Duration(0); age < (&machine{quick: s.quickKubelets}).renewInterval(); age += time.Second {
		play(t, s, func(w *world) {
			w.spreadRenewals()
			w.interruptAtLeaseAge(age, lasts)

			tries++
			if w.storage.fences > 0 {
				fenced++
			}
		})
	}
	return fenced, tries
}

// The probes for another node's sake find the silence at once, and the Lease is late already.
func TestOutageBelowTheValueIsNotFencedAfterALateRenewal(t *testing.T) {
	for _, value := range answers[:2] {
		play(t, setup{detachFence: true, noPower: true, commonFlags: []string{nodeFailureFlag + value}}, func(w *world) {
			w.spreadRenewals()
			w.each(func(m *machine) { w.renew(m); loseAPIServer(m) }, "n1")
			w.run(lateAfter + 5*time.Second)

			w.each(isolate, "n1")
			w.run(w.silenceToFail())
			w.each(func(m *machine) { endCut(w, m); loseAPIServer(m) }, "n1")
			w.run(7 * time.Second)
			w.wantNothingStopped()
		})
	}
}

// The other kubelets renew just before the node's Lease is late, so waiting for their renewals would take longest.
// The longest values end after Kubernetes has given the node up.
func TestOutageWellAboveTheValueIsFenced(t *testing.T) {
	for _, nodes := range []int{3, 200} {
		for _, value := range append(answers, "39s", "41s", "90s") {
			t.Run(fmt.Sprint(nodes, " nodes/", value), func(t *testing.T) {
				play(t, largeCluster(nodes, value), func(w *world) {
					w.run(time.Minute)
					w.each(func(m *machine) { w.renew(m); isolate(m) }, "n1")
					w.run(lateAfter - time.Second)
					w.each(w.renew, slices.Delete(firstNodes(nodes), 1, 2)...)

					w.await("n1 is held", w.silenceToFail()+fencedAbove-lateAfter+time.Second, func() bool { return w.isHeld("n1") })
				})
			})
		}
	}
}

// largeCluster has pods on few nodes, so that a step of the model is quick.
func largeCluster(nodes int, value string) setup {
	return setup{
		nodes: nodes, defaultLimit: true, detachFence: true, noPower: true, commonFlags: []string{nodeFailureFlag + value},
		prepare: func(w *world) { w.keepWorkloads("db-1", "db-2") },
	}
}

// Of 200 nodes, only two of the rack have volumes.
func TestLostRackOpensTheBreakerBeforeTheFirstFence(t *testing.T) {
	for _, nodes := range []int{9, 200} {
		for _, value := range append(answers, "notready") {
			t.Run(fmt.Sprint(nodes, " nodes/", value), func(t *testing.T) {
				play(t, largeCluster(nodes, value), func(w *world) {
					// It has one node more than the limit allows, and the Lease of n1 is 9 s older than the others.
					rack := firstNodes(nodes/5 + 2)[1:]
					w.run(30 * time.Second)
					w.each(w.renew, "n1")
					w.run(9 * time.Second)
					w.each(w.renew, rack[1:]...)
					w.each(isolate, rack...)

					w.run(monitorGrace + lateAfter)
					w.wantNothingStopped()
					w.wantEvent(failover.EventBreakerOpen)
				})
			})
		}
	}
}

// A port that refuses shows that the kernel runs, but its node will count as failing.
func TestSilentNodeWaitsForNodesWhoseKubeletsHaveExited(t *testing.T) {
	play(t, largeCluster(9, "5s"), func(w *world) {
		w.run(30 * time.Second)
		w.each(w.renew, "n1")
		w.run(9 * time.Second)
		w.each(func(m *machine) { w.renew(m); stopKubelet(m) }, "n2", "n3")
		w.each(isolate, "n1")

		w.run(30 * time.Second)
		w.wantNothingStopped()
	})
}

func TestFalseAlarmsFenceNothingWithAnyValue(t *testing.T) {
	const lasts = 90 * time.Second
	all := firstNodes(5)
	alarms := map[string]func(*world){
		"the probes of one node are dropped while another is late": func(w *world) {
			w.each(func(m *machine) { m.filtered = true }, "n1")
			w.each(func(m *machine) { m.renewsEvery = 2 * renewInterval }, "n2")
			w.run(lasts)
		},
		"etcd stalls": func(w *world) {
			w.each(loseAPIServer, all...)
			w.do(func() { w.webhook = deniesAll("leases") })
			w.run(monitorGrace / 2)
			w.do(func() { w.webhook = nil })
			w.each(func(m *machine) { endCut(w, m) }, all...)
		},
		"the API server restarts": func(w *world) {
			w.do(func() { w.setAPIDown(true) })
			w.run(lasts)
			w.do(func() { w.setAPIDown(false) })
		},
		"a kubelet is starved": func(w *world) {
			w.each(func(m *machine) { w.renew(m); hangKubelet(m) }, "n1")
			w.run(monitorGrace - 5*time.Second)
			w.each(func(m *machine) { endCut(w, m) }, "n1")
		},
	}

	for name, raise := range alarms {
		for _, value := range answers {
			t.Run(name+"/"+value, func(t *testing.T) {
				play(t, setup{detachFence: true, commonFlags: []string{nodeFailureFlag + value, forRacks}}, func(w *world) {
					w.spreadRenewals()
					raise(w)
					w.run(time.Minute)
					w.wantNothingStopped()
				})
			})
		}
	}
}

func TestLongValueDelaysNoMachineThatIsKnownToBeOff(t *testing.T) {
	for name, learn := range map[string]func(*world){
		"its device reads off": func(*world) {},
		"a user has tainted it": func(w *world) {
			w.do(func() { w.devices["n1"] = refuses })
			w.run(monitorGrace + renewInterval)
			w.do(func() {
				w.editNode("n1", func(node *v1.Node) {
					node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: v1.TaintEffectNoExecute})
				})
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, setup{commonFlags: []string{nodeFailureFlag + "10m"}}, func(w *world) {
				w.testPower("n4", true)
				w.each(w.shutDown, "n1")
				learn(w)
				w.await("the pods run elsewhere", 30*time.Second, w.allRun)
			})
		})
	}
}
