package model

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the nights in which no leader lasts, and the clocks of the nodes are wrong.

// leaderLastsAtLeast is the shortest time between two changes of leader.
const leaderLastsAtLeast = 90 * time.Second

// restlessEvents are drawn besides nightEvents and quietEvents.
var restlessEvents = map[string]func(*night){
	"a stalled array": func(n *night) { n.setStorage(storageStalls) },
	"a node that attaches nothing": func(n *night) {
		n.attacher.refusesNode = n.victim.name
		n.addReplicas("db-late", n.victim.name)
	},
	"a member that leaves its set without a quorum": func(n *night) { n.unplug(n.victim) },
}

// forecastOfEvent has the events that take one node away, each with the forecast that is about it.
var forecastOfEvent = map[string]func(status.Pod) status.Outcome{
	"a hang":        func(p status.Pod) status.Outcome { return p.DeadNode },
	"a partition":   func(p status.Pod) status.Outcome { return p.DeadNode },
	"a shutdown":    func(p status.Pod) status.Outcome { return p.Stopped },
	"a pulled cord": func(p status.Pod) status.Outcome { return p.PowerLoss },
}

// unmovableVolumes are those that no installation of ha-sidecar watches.
var unmovableVolumes = map[string]v1.PersistentVolumeSource{
	"local": {Local: &v1.LocalVolumeSource{Path: "/data"}},
	"nfs":   {NFS: &v1.NFSVolumeSource{Server: "nas", Path: "/"}},
}

func TestPagerOutlastsItsLeaders(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { playRestlessNight(t, seed, totals) })
	}
	logTotals(t, totals)
}

func playRestlessNight(t *testing.T, seed uint64, totals map[string]int) {
	t.Helper()
	n := &night{day: &day{history: newHistory(seed, 14)}, totals: totals}
	s := n.drawSetup()
	s.roles = oneOf(n.history, nil, nil, stacked, roles{etcd: {"n0"}, apiServer: {"n0"}}, roles{etcd: {"n0", "n1"}, apiServer: {"n0", "n1"}})
	n.drawRestlessFailure()

	prepare := s.prepare
	s.prepare = func(w *world) {
		prepare(w)
		n.addRestlessCluster()
	}

	play(t, s, func(w *world) {
		if !n.noPower {
			w.testPower(w.lastMachine().name, true)
		}
		w.do(func() {
			for _, m := range w.machines {
				w.skewClock(m, oneOf(n.about("clock", m.name), 0, 0, -time.Hour, -2*time.Minute, 20*time.Second, 2*time.Minute, time.Hour))
			}
		})
		w.spreadRenewals()
		w.await("all pods run", time.Minute, w.allRun)
		promised := n.findPromisedPods()

		n.judge = newPagerJudge(w)
		n.judge.leadersChange = true
		changeLeaders := n.drawLeaders()
		w.afterStep = func() {
			w.do(changeLeaders)
			n.observe()
		}

		n.strike()
		// No object shows why Kubernetes has replaced a pod after a graceful shutdown. ADR 64 names this limit.
		if n.quirk == "" && n.event != "a graceful shutdown" && n.about("readiness").oneIn(2) {
			n.judge.neverReadyAgain = oneOf(n.about("unready workload"), nightPod, nightDeployment)
			w.do(func() { w.ownFaults[n.judge.neverReadyAgain] = failsReadiness })
			totals["restless/programsThatFailAtTheirNextStart"]++
		}

		n.run(rescuedWithin)
		n.watch(maintenancePagesAfter, func() bool { return n.allAreUp() && len(n.pager.current) == 0 })
		n.wantPromisesKept(promised)
		n.judge.addOutagesTo(totals, "restless/")
		totals["restless/nights"]++
	})
}

func (n *night) drawRestlessFailure() {
	switch n.random.IntN(6) {
	case 0:
		n.drawQuietFailure()
	case 1:
		n.event, _ = pick(n.history, restlessEvents)
	case 2:
		n.event, _ = pick(n.history, forecastOfEvent)
	default:
		n.drawFailure()
	}
}

// addRestlessCluster adds what the event is about.
func (n *night) addRestlessCluster() {
	if n.event == "a member that leaves its set without a quorum" {
		n.addPeers("db-pair", n.other.name, n.victim.name)
	}

	for _, name := range slices.Sorted(maps.Keys(unmovableVolumes)) {
		if forecastOfEvent[n.event] == nil || !n.about("volume", name).oneIn(2) {
			continue
		}

		n.addWorkload(name, n.victim.name, filesDriver)
		n.readChanges()
		fakeapi.Edit(n.api, "", name, func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeSource = unmovableVolumes[name] })
		n.totals["restless/unmovablePods"]++
	}
}

// drawLeaders returns what ends each leader at its time. It must run each second. No replica leads without the API server.
func (n *night) drawLeaders() (change func()) {
	h := n.about("leaders")
	lastsAtMost := oneOf(h, seconds(leaderLastsAtLeast), 150, 400)
	next := time.Now().Add(quirkLead + h.seconds(0, seconds(leaderLastsAtLeast)))

	return func() {
		if n.apiDown && !n.idle {
			n.kill(0)
			n.electionAt = time.Now().Add(5 * time.Second)
		}
		if time.Now().Before(next) {
			return
		}

		next = time.Now().Add(h.seconds(seconds(leaderLastsAtLeast), lastsAtMost))
		n.totals["restless/changesOfLeader"]++
		n.kill(oneOf(h, 0, h.seconds(1, 17)))
		if n.sidecar {
			n.logf("the sidecar is killed")
			n.besideDriver.kill()
		}
	}
}

// findPromisedPods returns the workloads of the victim that status says would move, if nothing but the event happens.
func (n *night) findPromisedPods() (workloads []string) {
	forecast := forecastOfEvent[n.event]
	if forecast == nil || n.obstacle != "" || n.quirk != "" {
		return nil
	}

	for _, r := range []*replica{n.leader, n.besideDriver} {
		if r == nil {
			continue
		}
		for _, pod := range n.statusOf(r).Pods {
			if pod.Node == n.victim.name && forecast(pod).Protected() {
				workloads = append(workloads, n.workloadNamed(pod.Name))
			}
		}
	}
	return workloads
}

func (n *night) wantPromisesKept(workloads []string) {
	n.do(func() {
		for _, name := range workloads {
			n.totals["restless/promisedMoves"]++
			if n.apiDown || !n.runsWell(name) {
				n.fail("status said that %s would move, and it has not", name)
			}
		}
	})
}
