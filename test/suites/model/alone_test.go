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

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has W14. It plays each history with ha-sidecar and with Kubernetes alone, and compares when the pods ran.

const (
	// oneMove allows for a detach fence's turn, a power-off and the successor's start.
	oneMove = 75 * time.Second
	// comparedFor outlasts the last fault that ends, and Kubernetes' own evictions and forced detaches.
	comparedFor = 14 * time.Minute
	// optedOutPod has no volume, and keeps its data in the pod.
	optedOutPod = "scratch"
)

// incident is a fault of one node, with its time in a history.
type incident struct {
	fault, node string
	at, lasts   time.Duration
}

func (i incident) String() string {
	return fmt.Sprintf("%s of %s at %d for %d", i.fault, i.node, seconds(i.at), seconds(i.lasts))
}

type fault struct{ begin, end func(*world, *machine) }

var nodeFaults = map[string]fault{
	"a partition":          {func(_ *world, m *machine) { isolate(m) }, endCut},
	"a kubelet that exits": {func(_ *world, m *machine) { stopKubelet(m) }, endCut},
	"a dead connection":    {func(_ *world, m *machine) { loseAPIServer(m) }, endCut},
	"a graceful shutdown":  {func(w *world, m *machine) { w.shutDownGracefully(m, reportsPods) }, (*world).powerOn},
	"a deleted machine":    {func(w *world, m *machine) { w.unplug(m); w.removeNode(m) }, (*world).powerOn},
	"a dead kubelet":       {func(_ *world, m *machine) { hangKubelet(m) }, endCut},
	"a pulled cord":        {(*world).unplug, (*world).powerOn},
	"a shutdown":           {(*world).shutDown, (*world).powerOn},
	"a lost path":          {func(_ *world, m *machine) { m.losePaths() }, func(_ *world, m *machine) { clear(m.broken) }},
	"a kubelet that flaps": {func(_ *world, m *machine) { m.flaps = m.on }, endCut},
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
		func(w *world, m *machine) { w.setFinalizers(firstPodOf(m.name), "example.com/keep") },
		func(w *world, m *machine) { w.setFinalizers(firstPodOf(m.name)) },
	},
	"the next node starts no pod": {
		func(w *world, _ *machine) { w.lastMachine().mute = true },
		func(w *world, _ *machine) { w.lastMachine().mute = false },
	},
	"the machine does not start": {
		func(w *world, m *machine) { w.devices[m.name] = failsOn },
		func(w *world, m *machine) { delete(w.devices, m.name) },
	},
}

func failsOn(_ context.Context, a action) error {
	if a == actionOn {
		return errNoAnswer
	}
	return nil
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

// costs are the rows of docs/concepts/limits.md#what-it-can-cost-you. Each reports whether it keeps a pod down now.
var costs = map[string]func(w *world, pod string) bool{
	"the storage's API fails once the pod has lost its volume or its machine": func(w *world, name string) bool {
		backsOff := w.attachments[name] != nil && w.attachments[name].Status.DetachError != nil
		return (w.attacher.fails || backsOff) && w.needsStorageAPI(name)
	},
	"the successor's node is Ready, and starts no pod": func(w *world, name string) bool {
		pod := w.podOf(name)
		return pod != nil && pod.Status.Phase == v1.PodPending && pod.Spec.NodeName != "" && w.machine(pod.Spec.NodeName).mute
	},
	"only the fenced node fits the pod": func(w *world, name string) bool {
		return w.pods[name] != nil && w.pods[name].Spec.NodeName == ""
	},
	"only the fenced node fits the pod, and its hold lasts": func(w *world, name string) bool {
		pod := w.pods[name]
		return pod != nil && len(pod.Spec.NodeSelector) > 0 && pod.Status.Phase == v1.PodPending && w.isHeld(pod.Spec.NodeName)
	},
	"a Node that was deleted before its fence registers again": func(w *world, name string) bool {
		pod := w.podOf(name)
		return pod != nil && pod.Status.Phase == v1.PodPending && w.isClosed(pod.Spec.NodeName) && !w.isHeld(pod.Spec.NodeName)
	},
	"the pod tolerates the hold": func(w *world, name string) bool {
		pod := w.pods[name]
		return pod != nil && hold.IsTolerated(pod, volume.ClusterName) && hold.Exists(w.nodes[pod.Spec.NodeName], volume.ClusterName)
	},
	"a lower ordinal is down": func(w *world, name string) bool {
		return w.awaitsCreation(name, w.predecessorsAreReady)
	},
	"the operator's node has lost the API server too": func(w *world, name string) bool {
		operator := w.podOfDeployment(w.operator)
		if operator == nil {
			return false
		}
		m := w.machine(operator.Spec.NodeName)
		mayReconnect := m.cut && m.portWhileCut != portHangs && time.Since(m.renewed) < monitorGrace+time.Minute
		return mayReconnect && w.awaitsCreation(name, w.hasController)
	},
	"a finalizer keeps the old pod": func(w *world, name string) bool {
		pod := w.pods[name]
		return pod != nil && pod.DeletionTimestamp != nil && len(pod.Finalizers) > 0
	},
}

// awaitsCreation reports whether a workload has no pod, and a condition for its creation does not hold.
func (w *world) awaitsCreation(name string, holds func(template *v1.Pod) bool) bool {
	return w.podOf(name) == nil && slices.ContainsFunc(w.workloads, func(template *v1.Pod) bool { return template.Name == name && !holds(template) })
}

// needsStorageAPI reports whether a volume is not attached, its pod was evicted without a fence, or its machine has stopped since.
func (w *world) needsStorageAPI(name string) bool {
	va := w.attachments[name]
	if va == nil || !va.Status.Attached {
		return needsAttachment(name)
	}
	m := w.machine(va.Spec.NodeName)
	evicted := va.DeletionTimestamp != nil && !volume.Fenced(va)
	return evicted || !m.on || m.boots > 0
}

// pairedHistory is drawn before it is played, so that both runs meet the same faults.
type pairedHistory struct {
	protection
	cluster   cluster
	incidents []incident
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
		lasts := oneOf(h, h.seconds(10, 40), h.seconds(40, 120), h.seconds(300, 400), never)
		i := incident{name, fmt.Sprint("n", h.random.IntN(min(4, p.cluster.nodes-1))), h.seconds(30, 240), lasts}
		p.incidents = append(p.incidents, i)
		if side, _ := pick(h, sideFaults); h.oneIn(2) {
			p.incidents = append(p.incidents, incident{side, i.node, i.at + h.seconds(0, 60) - 20*time.Second, h.seconds(60, 400)})
		}
		if trait, _ := pick(h, traits); !h.oneIn(3) {
			p.traits[i.node] = trait
		}
		if h.oneIn(5) {
			p.optOutOn = i.node
		}
	}
	return p
}

// uptime has a value for each second of a history.
type uptime struct {
	// runs and excused are by pod. A pod is excused while one of the costs applies.
	runs, excused map[string][]bool
	uids          map[string][]types.UID
	// keptItsPod is true if optedOutPod was never deleted.
	keptItsPod bool
	// pagedAt has the seconds of the scrapes at which the pager fired, and breakerOpenAt those with an open breaker.
	pagedAt, breakerOpenAt, awaitsHoldAt []int
	trace                                string
}

func (u uptime) secondsDown() (n int) {
	for _, runs := range u.runs {
		n += len(slices.DeleteFunc(slices.Clone(runs), func(ran bool) bool { return ran }))
	}
	return n
}

func (p pairedHistory) play(t *testing.T, alone bool) uptime {
	t.Helper()
	u := uptime{runs: map[string][]bool{}, excused: map[string][]bool{}, uids: map[string][]types.UID{}}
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
	play(t, p.cluster.apply(s), func(w *world) {
		if p.power {
			w.testPower(w.lastMachine().name, true)
		}
		if p.staysOff {
			w.writeFile(oneDevice + "powerOn: false")
		}
		if alone {
			w.do(func() { w.kill(2 * comparedFor) })
		}
		w.spreadRenewals()
		var optedOut types.UID
		if p.optOutOn != "" {
			w.do(func() { optedOut = w.addOptedOutPod(p.optOutOn) })
		}
		for now := time.Duration(0); now < comparedFor; now += time.Second {
			w.do(func() { p.strike(w, now); u.observe(w) })
			if !alone && u.isScrapeDue(seconds(now)) {
				u.scrape(w, seconds(now))
			}
			w.run(time.Second)
		}
		w.do(func() {
			pod := w.pods[optedOutPod]
			u.keptItsPod = pod != nil && pod.UID == optedOut && pod.DeletionTimestamp == nil && !wasShutDown(pod)
		})
		w.traceMu.Lock()
		defer w.traceMu.Unlock()
		u.trace = w.trace.String()
	})
	return u
}

func (w *world) addOptedOutPod(node string) types.UID {
	pod := newPod(optedOutPod, node, "ReplicaSet")
	pod.Labels = map[string]string{volume.ScopeKey: "disabled"}
	w.api.Add(pod)
	w.readChanges()
	return w.pods[optedOutPod].UID
}

func (p pairedHistory) strike(w *world, now time.Duration) {
	for _, i := range p.incidents {
		f, known := nodeFaults[i.fault]
		if !known {
			f = sideFaults[i.fault]
		}
		switch now {
		case i.at:
			w.logf("FAULT %s: %s, at second %d", i.node, i.fault, now/time.Second)
			f.begin(w, w.machine(i.node))
		case i.at + i.lasts:
			w.logf("the fault of %s ends: %s", i.node, i.fault)
			f.end(w, w.machine(i.node))
		}
	}
}

func (u *uptime) observe(w *world) {
	for _, pod := range w.allWorkloads() {
		applies := func(cost func(*world, string) bool) bool { return cost(w, pod.Name) }
		u.runs[pod.Name] = append(u.runs[pod.Name], w.runsWell(pod.Name))
		u.uids[pod.Name] = append(u.uids[pod.Name], cmp.Or(w.podOf(pod.Name), &v1.Pod{}).UID)
		u.excused[pod.Name] = append(u.excused[pod.Name], slices.ContainsFunc(slices.Collect(maps.Values(costs)), applies))
	}
}

// findLoss returns a second at which a pod ran with Kubernetes alone, and after which it needed more than one move
// with ha-sidecar.
func (u uptime) findLoss(alone uptime, pod string) (second int, found bool) {
	for s, end := 0, seconds(oneMove); end < len(alone.runs[pod]); s, end = s+1, end+1 {
		ranAlone := !slices.Contains(alone.runs[pod][s:end], false)
		caughtUp := slices.Contains(u.runs[pod][s:end], true) || slices.Contains(u.excused[pod][s:end], true)
		if ranAlone && !caughtUp {
			return s, true
		}
	}
	return 0, false
}

// compare returns both runs.
func (p pairedHistory) compare(t *testing.T) (with, alone uptime) {
	t.Helper()
	with, alone = p.play(t, false), p.play(t, true)
	for _, pod := range slices.Sorted(maps.Keys(with.runs)) {
		if second, found := with.findLoss(alone, pod); found {
			t.Errorf("from second %d, pod %s runs with Kubernetes alone, and not with ha-sidecar", second, pod)
		}
	}
	if alone.keptItsPod && !with.keptItsPod {
		t.Error("the pod that has opted out is deleted, and Kubernetes alone keeps it")
	}
	if p.checkPager(t, with); t.Failed() {
		t.Logf("the history is %v with %+v, %+v, %v, overridePDB %v\n%s", p.incidents, p.protection, p.cluster, p.traits, p.overridesBudgets, with.trace)
	}
	return with, alone
}

func TestNeverWorseThanKubernetesAlone(t *testing.T) {
	var downWith, downAlone int
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(seed, 3)
			with, alone := h.drawPairedHistory().compare(t)
			downWith, downAlone = downWith+with.secondsDown(), downAlone+alone.secondsDown()
		})
	}
	t.Logf("total pairedHistories %d", *histories)
	t.Logf("total secondsDown %d", downWith)
	t.Logf("total secondsDownAlone %d", downAlone)
}

func TestPodThatWorksStaysWhileItsDetachFails(t *testing.T) {
	p := pairedHistory{protection: protection{detach: true}, incidents: []incident{
		{"the storage's API fails", "n1", 30 * time.Second, 8 * time.Minute}, {"a partition", "n1", 30 * time.Second, 70 * time.Second},
	}}
	if with, _ := p.compare(t); slices.Contains(with.runs["db-1"][120:500], false) {
		t.Errorf("the pod was stopped:\n%s", with.trace)
	}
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
