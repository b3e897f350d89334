package model

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// This file has W14. It plays each history with ha-sidecar and with Kubernetes alone, and compares when the pods ran.

const (
	// oneMove allows for a detach fence's turn, a power-off and the successor's start.
	oneMove = 75 * time.Second
	// comparedFor outlasts the last fault that ends, and Kubernetes' own evictions.
	comparedFor = 14 * time.Minute
	// optedOutPod has no volume, and keeps its data in the pod.
	optedOutPod = "scratch"
)

// incident is a fault of one node, with its time in a history.
type incident struct {
	fault, node string
	at, lasts   time.Duration
}

type fault struct{ begin, end func(*world, *machine) }

var nodeFaults = map[string]fault{
	"a partition":    {func(_ *world, m *machine) { isolate(m) }, endCut},
	"a dead kubelet": {func(_ *world, m *machine) { m.cut = m.on }, endCut},
	"a pulled cord":  {(*world).unplug, (*world).powerOn},
	"a shutdown":     {(*world).shutDown, (*world).powerOn},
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
}

func endCut(_ *world, m *machine) { m.cut, m.isolated = false, false }

func (w *world) setFinalizers(name string, finalizers ...string) {
	if w.pods[name] != nil {
		w.editPod(name, func(pod *v1.Pod) { pod.Finalizers = finalizers })
	}
}

// costs are the rows of docs/costs.md. Each reports whether it keeps a pod down now.
var costs = map[string]func(w *world, pod string) bool{
	"the storage's API fails once the pod has lost its volume or its machine": func(w *world, name string) bool {
		return w.attacher.fails && w.needsStorageAPI(name)
	},
	"a finalizer keeps the old pod": func(w *world, name string) bool {
		pod := w.pods[name]
		return pod != nil && pod.DeletionTimestamp != nil && len(pod.Finalizers) > 0
	},
}

// needsStorageAPI reports whether a volume is not attached, or its machine has stopped since.
func (w *world) needsStorageAPI(name string) bool {
	va := w.attachments[name]
	if va == nil || !va.Status.Attached {
		return needsAttachment(name)
	}
	m := w.machine(va.Spec.NodeName)
	return !m.on || m.boots > 0
}

// pairedHistory is drawn before it is played, so that both runs meet the same faults.
type pairedHistory struct {
	protection
	incidents []incident
	// optOutOn is the node of optedOutPod, or "".
	optOutOn string
}

func (h *history) drawPairedHistory() pairedHistory {
	p := pairedHistory{protection: oneOf(h, protection{detach: true}, protection{power: true}, protection{detach: true, power: true})}
	p.racks = h.oneIn(2)
	for range 1 + h.random.IntN(3) {
		name, _ := pick(h, nodeFaults)
		lasts := oneOf(h, h.seconds(10, 40), h.seconds(40, 120), h.seconds(300, 400), never)
		i := incident{name, fmt.Sprint("n", h.random.IntN(4)), h.seconds(30, 240), lasts}
		p.incidents = append(p.incidents, i)
		if side, _ := pick(h, sideFaults); h.oneIn(2) {
			p.incidents = append(p.incidents, incident{side, i.node, i.at + h.seconds(0, 60) - 20*time.Second, h.seconds(60, 400)})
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
	// keptItsPod is true if optedOutPod was never deleted.
	keptItsPod bool
	trace      string
}

func (u uptime) secondsDown() (n int) {
	for _, runs := range u.runs {
		n += len(slices.DeleteFunc(slices.Clone(runs), func(ran bool) bool { return ran }))
	}
	return n
}

func (p pairedHistory) play(t *testing.T, alone bool) uptime {
	t.Helper()
	u := uptime{runs: map[string][]bool{}, excused: map[string][]bool{}}
	s := setup{detachFence: p.detach, noPower: !p.power, fixedPlacement: true}
	if p.racks {
		s.commonFlags = quickest
	}
	play(t, s, func(w *world) {
		if p.power {
			w.testPower("n4", true)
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
			w.run(time.Second)
		}
		w.do(func() {
			pod := w.pods[optedOutPod]
			u.keptItsPod = pod != nil && pod.UID == optedOut && pod.DeletionTimestamp == nil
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
	for _, pod := range w.workloads {
		applies := func(cost func(*world, string) bool) bool { return cost(w, pod.Name) }
		u.runs[pod.Name] = append(u.runs[pod.Name], w.runsWell(pod.Name))
		u.excused[pod.Name] = append(u.excused[pod.Name], slices.ContainsFunc(slices.Collect(maps.Values(costs)), applies))
	}
}

// findLoss returns a second at which a pod ran with Kubernetes alone, and after which it needed more than one move
// with ha-sidecar.
func (u uptime) findLoss(alone uptime, pod string) (second int, found bool) {
	const move = int(oneMove / time.Second)
	for s := 0; s+move < len(alone.runs[pod]); s++ {
		ranAlone := !slices.Contains(alone.runs[pod][s:s+move], false)
		caughtUp := slices.Contains(u.runs[pod][s:s+move], true) || slices.Contains(u.excused[pod][s:s+move], true)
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
	if t.Failed() {
		t.Logf("the history is %+v\n%s", p, with.trace)
	}
	return with, alone
}

func TestNeverWorseThanKubernetesAlone(t *testing.T) {
	var downWith, downAlone int
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &history{random: rand.New(rand.NewPCG(seed, 3))}
			with, alone := h.drawPairedHistory().compare(t)
			downWith, downAlone = downWith+with.secondsDown(), downAlone+alone.secondsDown()
		})
	}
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
