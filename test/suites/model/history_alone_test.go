package model

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has W14. It plays each history with ha-sidecar and with Kubernetes alone, and compares when the pods ran.

const (
	// comparedFor outlasts Kubernetes' own evictions and forced detaches. A history with a late end of a fault goes on
	// for comparedAfterFaults from there, which outlasts the kubelet's backoff and a move.
	comparedFor         = 14 * time.Minute
	comparedAfterFaults = 5 * time.Minute
	// optedOutPod has no volume, and keeps its data in the pod.
	optedOutPod = "scratch"
	// usersFinalizer belongs to a controller that does not remove it.
	usersFinalizer = "example.com/keep"
)

// incident is a fault of one node, with its time in a history.
type incident struct {
	fault, node string
	at, lasts   time.Duration
}

func (i incident) String() string {
	return fmt.Sprintf("%s of %s at %d for %d", i.fault, i.node, seconds(i.at), seconds(i.lasts))
}

func (i incident) lastsAt(now time.Duration) bool {
	ended := i.lasts != never && now >= i.at+i.lasts
	return now >= i.at && !ended
}

type fault struct{ begin, end func(*world, *machine) }

var nodeFaults = map[string]fault{
	"a partition":              {func(_ *world, m *machine) { isolate(m) }, endCut},
	"a kubelet that exits":     {func(_ *world, m *machine) { stopKubelet(m) }, endCut},
	"a dead connection":        {func(_ *world, m *machine) { loseAPIServer(m) }, endCut},
	"a graceful shutdown":      {func(w *world, m *machine) { w.shutDownGracefully(m, reportsPods) }, (*world).powerOn},
	"a deleted machine":        {func(w *world, m *machine) { w.unplug(m); w.removeNode(m) }, (*world).powerOn},
	"a dead kubelet":           {func(_ *world, m *machine) { hangKubelet(m) }, endCut},
	"a boot without a kubelet": {(*world).bootWithoutKubelet, (*world).repairKubelet},
	"a pulled cord":            {(*world).unplug, (*world).powerOn},
	"a shutdown":               {(*world).shutDown, (*world).powerOn},
	"a lost path":              {func(_ *world, m *machine) { m.losePaths() }, func(_ *world, m *machine) { clear(m.broken) }},
	"a kubelet that flaps":     {func(_ *world, m *machine) { m.flaps = m.on }, endCut},
}

// traits are what the first pod of a failing node, or that node, may have from the start.
var traits = map[string]func(*world, *machine){
	"a disruption budget":     func(w *world, m *machine) { w.addBudget(firstPodOf(m.name)) },
	"its operator":            func(w *world, m *machine) { w.handToOperator(firstPodOf(m.name), knownOperator, m.name) },
	"an operator of any name": func(w *world, m *machine) { w.handToOperator(firstPodOf(m.name), unknownOperator, m.name) },
	"no other node":           (*world).confineToZone,
	"an autoscaler":           func(w *world, m *machine) { w.confineToZone(m); w.autoscale(m) },
	"a toleration of the hold": func(w *world, m *machine) {
		w.editWorkload(firstPodOf(m.name), func(pod *v1.Pod) { pod.Spec.Tolerations = toleratesNoSchedule })
	},
}

var sideFaults = map[string]fault{
	"the storage's API fails": {
		func(w *world, _ *machine) { w.attacher.fails, w.attacher.publishFails = true, true },
		func(w *world, _ *machine) { w.attacher.fails, w.attacher.publishFails = false, false },
	},
	"a finalizer stays": {
		func(w *world, m *machine) { w.setFinalizers(firstPodOf(m.name), usersFinalizer) },
		func(w *world, m *machine) { w.setFinalizers(firstPodOf(m.name)) },
	},
	"the next node starts no pod": {
		func(w *world, _ *machine) { w.lastMachine().mute = true },
		func(w *world, _ *machine) { w.lastMachine().mute = false },
	},
	"the machine does not start": {
		func(w *world, m *machine) { w.devices[m.name] = w.failsToStart(m) },
		func(w *world, m *machine) { delete(w.devices, m.name) },
	},
}

// failsToStart is a machine's device that does everything but switch it on.
func (w *world) failsToStart(m *machine) deviceFunc {
	return func(ctx context.Context, a action) error {
		if a == actionOn {
			return errNoAnswer
		}
		return w.wiredTo(m.name)(ctx, a)
	}
}

func (m *machine) losePaths() { m.broken.Insert(slices.Collect(maps.Keys(m.runs))...) }

func endCut(_ *world, m *machine) {
	m.cut, m.isolated, m.flaps, m.portWhileCut = false, false, false, portHangs
}

func (w *world) setFinalizers(name string, finalizers ...string) {
	if w.pods[name] != nil {
		w.editPod(name, func(pod *v1.Pod) { pod.Finalizers = finalizers })
	}
}

// pairedHistory is drawn before it is played, so that both runs meet the same faults.
type pairedHistory struct {
	protection
	cluster    cluster
	fragile    fragilePods
	incidents  []incident
	neighbours neighbours
	durations  durations
	// withoutFirstPod has nodes that lack their plain workload, and so may have only pods that are left to Kubernetes.
	withoutFirstPod []string
	// probeFailsAfter replaces the default of the world unless it is zero.
	probeFailsAfter time.Duration
	// optOutOn is the node of optedOutPod, or "".
	optOutOn string
	// traits has the name of one for some nodes.
	traits map[string]string
	// overridesBudgets is --override-pdb, and staysOff is powerOn: false.
	overridesBudgets, staysOff bool
}

func (h *history) drawPairedHistory() pairedHistory {
	p := pairedHistory{protection: oneOf(h, protection{detach: true}, protection{power: true}, protection{detach: true, power: true})}
	p.racks, p.overridesBudgets, p.staysOff, p.traits = h.oneIn(2), h.oneIn(2), h.oneIn(8), map[string]string{}
	p.cluster = h.drawCluster(3)
	for range 1 + h.random.IntN(3) {
		name, _ := pick(h, nodeFaults)
		lasts := oneOf(h, h.seconds(10, 40), h.seconds(40, 120), h.seconds(120, 600), never)
		i := incident{name, h.drawFailingNode(p.cluster), h.seconds(30, 240), lasts}
		p.incidents = append(p.incidents, i)
		if side, _ := pick(h, sideFaults); h.oneIn(2) {
			p.incidents = append(p.incidents, incident{side, i.node, i.at + h.seconds(0, 60) - 20*time.Second, h.seconds(60, 600)})
		}
		if trait, _ := pick(h, traits); !h.oneIn(3) {
			p.traits[i.node] = trait
		}
		if h.oneIn(5) {
			p.optOutOn = i.node
		}
	}

	p.fragile = h.drawFragilePods(p.cluster)
	p.drawStorageIncident(h)
	p.durations = h.drawDurations()
	p.drawNeighbours(h)
	p.drawNAS(h.about("NAS"))
	return p
}

func (p pairedHistory) length() time.Duration {
	length := comparedFor
	for _, i := range p.incidents {
		length = max(length, i.at+i.lasts+comparedAfterFaults)
	}
	return length
}

func (p pairedHistory) setup() setup {
	s := setup{detachFence: p.detach, noPower: !p.power, fixedPlacement: true}
	if p.racks {
		s.commonFlags = quickest
	}
	if p.overridesBudgets {
		s.flags = []string{"--override-pdb"}
	}
	s.prepare = func(w *world) {
		for _, node := range slices.Sorted(maps.Keys(p.traits)) {
			traits[p.traits[node]](w, w.machine(node))
		}
	}
	return p.cluster.apply(s)
}

// setUpPower tests one power device, and writes the power file of the history.
func (p pairedHistory) setUpPower(w *world) {
	if p.power {
		w.testPower(w.lastMachine().name, true)
	}
	if p.staysOff {
		w.writeFile(oneDevice + "powerOn: false")
	}
}

// startWorkloads returns the UID of optedOutPod, if the history has that pod.
func (p pairedHistory) startWorkloads(w *world) (optedOut types.UID) {
	w.do(func() { p.addWorkloadsTo(w) })
	w.spreadRenewals()

	if p.optOutOn != "" {
		w.do(func() { optedOut = w.addOptedOutPod(p.optOutOn) })
	}
	return optedOut
}

func (p pairedHistory) play(t *testing.T, alone bool) uptime {
	t.Helper()
	u := newUptime()
	play(t, p.setup(), func(w *world) {
		p.setUpPower(w)
		if alone {
			w.do(func() { w.kill(2 * comparedFor) })
		}
		optedOut := p.startWorkloads(w)

		c := newCauses(w)
		w.do(func() { w.onIntervention = func(i intervention) { u.judgeIntervention(c, i) } })
		c.staysOff = p.staysOff && p.power
		if !alone {
			u.pager = newPagerJudge(w)
		}

		for now := time.Duration(0); now < p.length(); now += time.Second {
			w.do(func() {
				p.strike(c, now)
				c.runUser()
				u.observe(c)
			})
			if !alone && u.pager.fault == "" {
				u.pager.observe()
				if u.pager.fault != "" {
					w.logf("status shows %s", describeOutages(w.listedOutages()...))
				}
			}
			w.run(time.Second)
		}
		w.do(func() {
			w.onIntervention = nil
			pod := w.pods[optedOutPod]
			u.keptItsPod = pod != nil && pod.UID == optedOut && pod.DeletionTimestamp == nil && !wasShutDown(pod)
		})
		w.traceMu.Lock()
		defer w.traceMu.Unlock()
		u.trace = w.trace.String()
	})
	return u
}

func (p pairedHistory) addWorkloadsTo(w *world) {
	w.durations = p.durations
	w.probeFailsAfter = cmp.Or(p.probeFailsAfter, w.probeFailsAfter)
	for _, node := range p.withoutFirstPod {
		w.deleteWorkload(firstPodOf(node))
	}

	p.fragile.addTo(w)
	p.neighbours.addTo(w)
	p.neighbours.addJobsTo(w)
}

func (w *world) addOptedOutPod(node string) types.UID {
	return w.addOptedOutPodNamed(optedOutPod, node)
}

func (w *world) addOptedOutPodNamed(name, node string) types.UID {
	pod := newPod(name, node, "ReplicaSet")
	pod.Labels = map[string]string{volume.ScopeKey: "disabled"}
	w.api.Add(pod)
	w.readChanges()
	return w.pods[name].UID
}

// strike begins and ends the faults of a second, and notes which of them last.
func (p pairedHistory) strike(c *causes, now time.Duration) {
	clear(c.faulty)
	for _, i := range p.incidents {
		f, ofNode := i.effect()
		switch now {
		case i.at:
			c.logf("FAULT %s: %s, at second %d", i.node, i.fault, now/time.Second)
			f.begin(c.world, c.machine(i.node))
		case i.at + i.lasts:
			c.logf("the fault of %s ends: %s", i.node, i.fault)
			f.end(c.world, c.machine(i.node))
		}

		if ofNode && i.lastsAt(now) {
			c.faulty.Insert(i.node)
		}
		if c.nodes[i.node] == nil {
			c.deleted.Insert(i.node)
		}
	}
}

// compare returns both runs.
func (p pairedHistory) compare(t *testing.T) (with, alone uptime) {
	t.Helper()
	with, alone = p.play(t, false), p.play(t, true)
	for _, pod := range slices.Sorted(maps.Keys(with.runs)) {
		if losses, _ := with.judge(alone, pod); len(losses) > 0 {
			end, _ := with.endOfMove(pod, slices.Max(losses))
			t.Errorf("from second %d to %d, pod %s works with Kubernetes alone, and not with ha-sidecar", losses[0], end, pod)
		}
	}
	if rejected, _ := with.judgeDestroyed(alone); len(rejected) > 0 {
		t.Errorf("%v lose their Job, their volume or their data, and not with Kubernetes alone", rejected)
	}
	if len(with.objections) > 0 {
		t.Error(with.objections[0])
	}
	if alone.keptItsPod && !with.keptItsPod {
		t.Error("the pod that has opted out is deleted, and Kubernetes alone keeps it")
	}
	if with.pager.fault != "" {
		t.Error(with.pager.fault)
	}
	if t.Failed() {
		t.Logf("the history is %v with %+v, %+v, %+v, %v, overridePDB %v, staysOff %v", p.incidents, p.protection, p.cluster, p.fragile, p.traits, p.overridesBudgets, p.staysOff)
		t.Logf("the neighbours are %+v, without the first pod of %v, and probes fail after %v", p.neighbours, p.withoutFirstPod, p.probeFailsAfter)
		t.Logf("the durations are %v\n%s", p.durations, with.trace)
	}
	return with, alone
}

func TestNeverWorseThanKubernetesAlone(t *testing.T) {
	totals := newExemptionTotals()
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			with, alone := newHistory(seed, 3).drawPairedHistory().compare(t)
			addComparison(totals, with, alone)
		})
	}
	logTotals(t, totals)
}

func TestOutageOutlastsTheOldStatusOfANodeThatRegistersAgain(t *testing.T) {
	pairedHistory{
		protection: protection{detach: true, racks: true},
		cluster:    cluster{nodes: 8, nodeMonitor: true, replicasOn: []string{"n1", "n4", "n0"}, diskUsersOn: []string{"n1"}},
		fragile:    fragilePods{jobOn: "n3", peersOn: []string{"n0", "n1", "n2"}},
		incidents: []incident{
			{rebootWithFsck, "n1", 51 * time.Second, 36 * time.Second},
			{"a deleted machine", "n1", 55 * time.Second, 28 * time.Second},
			{"a shutdown", "n1", 183 * time.Second, 312 * time.Second},
			{"the storage's API fails", "n1", 211 * time.Second, 364 * time.Second},
		},
		optOutOn: "n1", traits: map[string]string{"n1": "a disruption budget"}, overridesBudgets: true,
	}.compare(t)
}

func TestOutageLastsWhileAMoveStopsThePodOfAnUnknownController(t *testing.T) {
	pairedHistory{
		protection: protection{detach: true, racks: true},
		cluster:    cluster{nodes: 7, replicasOn: []string{"n3", "n0"}},
		fragile:    fragilePods{ephemeralOn: "n2"},
		incidents: []incident{
			{"a dead connection", "n1", 40 * time.Second, never},
			{"a kubelet that exits", "n3", 123 * time.Second, 58 * time.Second},
			{"a shutdown", "n2", 182 * time.Second, 106 * time.Second},
			{"the storage's API fails", "n2", 182 * time.Second, 349 * time.Second},
		},
		optOutOn: "n2", traits: map[string]string{"n1": "an operator of any name", "n2": "its operator"}, overridesBudgets: true,
	}.compare(t)
}

func TestSecondFailureOnASuspectedNodeIsNotDatedByTheFirst(t *testing.T) {
	pairedHistory{
		protection: protection{detach: true, power: true},
		cluster:    cluster{nodes: 6, replicasOn: []string{"n3", "n0"}, shareUsersOn: []string{"n1", "n0", "n4"}},
		fragile:    fragilePods{jobOn: "n2", ephemeralOn: "n2"},
		neighbours: neighbours{scratchUsersOn: []string{"n0", "n3"}, members: members{on: []string{"n2", "n0"}}},
		incidents: []incident{
			{"a lost path", "n0", 113 * time.Second, 310 * time.Second},
			{"the machine does not start", "n0", 142 * time.Second, 393 * time.Second},
			{"a lost path", "n0", 165 * time.Second, 56 * time.Second},
			{"a lost path", "n3", 174 * time.Second, never},
			{"a finalizer stays", "n0", 175 * time.Second, 134 * time.Second},
			{"the next node starts no pod", "n3", 210 * time.Second, 220 * time.Second},
		},
		probeFailsAfter: 49 * time.Second,
		optOutOn:        "n3", traits: map[string]string{"n0": "a toleration of the hold", "n3": "a disruption budget"},
	}.compare(t)
}

func TestPodThatWorksStaysWhileItsDetachFails(t *testing.T) {
	p := pairedHistory{protection: protection{detach: true}, incidents: []incident{
		{"the storage's API fails", "n1", 30 * time.Second, 8 * time.Minute}, {"a partition", "n1", 30 * time.Second, 70 * time.Second},
	}}
	if with, _ := p.compare(t); slices.Contains(with.runs["db-1"][120:500], false) {
		t.Errorf("the pod was stopped:\n%s", with.trace)
	}
}

// The finalizer keeps the failover of the operator's own node from showing that the operator is missing.
func TestOperatorOnAnotherFailedNodeIsReplacedInTime(t *testing.T) {
	p := pairedHistory{
		protection: protection{detach: true},
		traits:     map[string]string{"n0": "an operator of any name", "n3": "an operator of any name"},
		incidents: []incident{
			{"a finalizer stays", "n0", 20 * time.Second, 5 * time.Minute},
			{"a dead kubelet", "n3", 30 * time.Second, never},
			{"a dead kubelet", "n0", 53 * time.Second, never},
		},
	}
	p.cluster.nodes = 11
	p.compare(t)
}

func TestPowerCycleKeepsAPodThatHasOptedOut(t *testing.T) {
	p := pairedHistory{protection: protection{power: true}, optOutOn: "n1", incidents: []incident{{"a shutdown", "n1", 30 * time.Second, 20 * time.Second}}}
	if _, alone := p.compare(t); !alone.keptItsPod {
		t.Error("Kubernetes alone deletes the pod too")
	}
}

func TestFenceThatOutlastsItsFailurePages(t *testing.T) {
	for _, lasts := range []time.Duration{14 * time.Second, 16 * time.Second, 30 * time.Second} {
		p := pairedHistory{protection: protection{detach: true, racks: true}, incidents: []incident{
			{"the storage's API fails", "n1", 30 * time.Second, 7 * time.Minute}, {"a pulled cord", "n1", time.Minute, lasts},
		}}
		p.compare(t)
	}
}
