package model

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// slack is by how much the order of goroutines may shift an outcome: it can miss a period of the garbage collector.
const slack = gcPeriod + 5*time.Second

// TestVariants compares each random script with three variants of it.
func TestVariants(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHistory(seed, 1)
			s := h.drawScript()
			sidecar, _ := pick(h, sidecars)
			keepsSidecar := h.oneIn(4)
			statusInterval := h.seconds(10, 30)
			report, _ := pick(h, secondReports)
			reportOffset := h.seconds(2, 8)

			base := playAlone(t, s)
			totals["variedHistories"]++
			totals["variedOffs"] += len(base.offs)
			totals["variedPodsMoved"] += len(base.moves)
			totals["variedPodsLeftDown"] += len(base.down)

			if beside := base.checkSidecar(sidecar); keepsSidecar {
				base = beside // so that the other properties cover the storage fences too
			}
			base.checkStatus(statusInterval)
			base.checkSecondReport(report, reportOffset)
		})
	}
	logTotals(t, totals)
}

// The next three give each property a script that is known to test it.

func TestStatusChangesNoOutcome(t *testing.T) {
	outage := map[string]time.Duration{"n0": never, "n1": backEarly, "n2": backEarly}
	playAlone(t, script{start: 10 * time.Second, dead: "n0", outage: outage}).checkStatus(10 * time.Second)
}

func TestSidecarLiftsNoLimitAndLosesNoRescue(t *testing.T) {
	outage := map[string]time.Duration{"n1": never}
	playAlone(t, script{start: 10 * time.Second, dead: "n1", outage: outage, brokenMount: "n2"}).checkSidecar("off")
	playAlone(t, script{start: 10 * time.Second, dead: "n1", outage: outage, poison: "db-1"}).checkSidecar("no fence")
}

func TestSidecarsFenceCountsForTheBackoff(t *testing.T) {
	poisoned := playAlone(t, script{start: 15 * time.Second, dead: "n1", outage: map[string]time.Duration{"n1": never}, poison: "db-1"})
	poisoned.checkSidecar("unpublish fence")
	poisoned.checkSidecar("network fence")
}

func TestSecondReportPreventsNoFence(t *testing.T) {
	base := playAlone(t, script{start: 23 * time.Second, dead: "n1", outage: map[string]time.Duration{"n1": never}})
	for report := range secondReports {
		base.checkSecondReport(report, 8*time.Second)
	}
}

// played is a script with its outcome.
type played struct {
	t       *testing.T
	name    string
	script  script
	sidecar setup
	outcome
}

func playAlone(t *testing.T, s script) played {
	return played{t: t, name: "cluster", script: s, outcome: s.play(t, variation{}, func(string) bool { return false })}
}

func (p played) vary(name string, v variation) played {
	isExpected := func(pod string) bool { return v.sidecar.sidecarMode != plan.ModeObserve && !p.down.Has(pod) }
	return played{p.t, p.name + " + " + name, p.script, v.sidecar, p.script.play(p.t, v, isExpected)}
}

// wantNone fails if the variant differs from p in any of the machines or pods.
func (p played) wantNone(what string, variant played, names []string) {
	if len(names) == 0 {
		return
	}
	p.t.Errorf("%s: %s: %v, in %+v", variant.name, what, names, p.script)
	for _, each := range []played{p, variant} {
		p.t.Logf("%s: offs %v, moves %v, down %v\n%s", each.name, each.offs, each.moves, sets.List(each.down), each.trace)
	}
}

// aheadOf returns those to whom something happens that in other does not, or only later by more than the margin. What
// happens within that margin of the horizon is not judged.
func (l timeline) aheadOf(other timeline, margin time.Duration) (names []string) {
	for name, times := range l {
		for i, at := range times {
			otherAt := horizon
			if i < len(other[name]) {
				otherAt = other[name][i]
			}
			if at+margin < otherAt {
				names = append(names, name)
			}
		}
	}
	return names
}

// checkStatus asks every process for its status at that interval.
func (p played) checkStatus(every time.Duration) {
	asked := p.vary("status", variation{p.sidecar, func(w *world, now time.Duration) {
		if now%every == 0 {
			for _, r := range w.replicas {
				must(r.get(status.Path))
			}
		}
	}})
	p.wantNone("switched off sooner", asked, asked.offs.aheadOf(p.offs, slack))
	p.wantNone("switched off later", asked, p.offs.aheadOf(asked.offs, slack))
	p.wantNone("moved sooner", asked, asked.moves.aheadOf(p.moves, slack))
	p.wantNone("moved later", asked, p.moves.aheadOf(asked.moves, slack))
}

var sidecars = map[string]setup{
	"off":             {sidecar: true, sidecarMode: plan.ModeOff},
	"observe":         {sidecar: true, sidecarMode: plan.ModeObserve, storageFence: classfence.Detach},
	"no fence":        {sidecar: true},
	"unpublish fence": {sidecar: true, storageFence: classfence.Detach},
	"network fence":   {sidecar: true, storageFence: classfence.Network},
	"states nothing":  {sidecar: true, olderSidecar: true},
}

// checkSidecar adds a sidecar, and returns that variant.
func (p played) checkSidecar(name string) played {
	beside := p.vary("sidecar ("+name+")", variation{sidecar: sidecars[name]})
	if beside.sidecar.sidecarMode != plan.ModeObserve {
		p.wantNone("not rescued", beside, sets.List(beside.down.Difference(p.down)))
	}
	p.wantNone("switched off past a limit", beside, beside.offs.aheadOf(p.offs, slack))
	// A storage fence may move the pods of a machine that must stay on, but is bound by the breaker and the backoff.
	meetsCommonLimit := p.script.countDead() > maxFailing || p.script.poison != ""
	if meetsCommonLimit || !beside.fencesStorage() {
		p.wantNone("moved past a limit", beside, beside.moves.aheadOf(p.moves, slack))
	}
	return beside
}

func (p played) fencesStorage() bool {
	return p.sidecar.storageFence != "" && p.sidecar.sidecarMode != plan.ModeObserve
}

func (s script) countDead() (dead int) {
	for _, back := range s.outage {
		if back == never {
			dead++
		}
	}
	return dead
}

// checkSecondReport lets the dead node report a failure so long before it hangs.
func (p played) checkSecondReport(name string, before time.Duration) {
	reported := p.vary("report of "+name, variation{p.sidecar, func(w *world, now time.Duration) {
		if now == -before {
			w.do(func() { secondReports[name](w, w.machine(p.script.dead)) })
		}
	}})
	if !p.fencesStorage() { // which may now come first, and spare the machine
		p.wantNone("not switched off", reported, p.offs.aheadOf(reported.offs, slack))
	}
	p.wantNone("not moved", reported, p.moves.aheadOf(reported.moves, slack))
}

var secondReports = map[string]func(*world, *machine){
	"CSINode status": func(_ *world, m *machine) { m.storageLost = true },
	"pod status":     func(_ *world, m *machine) { breakMount(m) },
	"failed mount":   (*world).reportFailedMount,
	"node monitor":   (*world).reportAsNodeMonitor,
	"lost backend":   (*world).failWithBackend,
}

// failWithBackend makes the CSINode's status count as a failure of the volume, which it does only if a pod fails too.
func (w *world) failWithBackend(m *machine) {
	m.storageLost = true
	m.mute = true // or it would stop the pod when asked, and need no fence
	w.reportStorageHealth(m)
	w.editPod(firstPodOf(m.name), func(pod *v1.Pod) { setRunning(pod, false) })
}

// reportFailedMount shows a pod that has long waited for its mount, on a node where its volume has failed before.
func (w *world) reportFailedMount(m *machine) {
	name := firstPodOf(m.name)
	m.mute = true // or it would stop the pod when asked, and need no fence
	w.editPod(name, func(pod *v1.Pod) { pod.Status = v1.PodStatus{Phase: v1.PodPending} })
	fakeapi.Edit(w.api, "", name, func(pv *v1.PersistentVolume) {
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, health.AnnotationFailedNodes, m.name)
	})
	w.api.Add(&v1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, InvolvedObject: v1.ObjectReference{UID: w.pods[name].UID},
		Reason: "FailedMount", Message: fmt.Sprintf("MountVolume.SetUp failed for volume %q", name),
		FirstTimestamp: metav1.NewTime(time.Now().Add(-5 * time.Minute)), LastTimestamp: metav1.Now(),
	})
}

// reportAsNodeMonitor writes the reports for both programs.
func (w *world) reportAsNodeMonitor(m *machine) {
	for _, drivers := range []volume.Drivers{volume.OneDriver(blockDriver), volume.ClusterDrivers(nil, nil)} {
		report := volume.NodeReport{Time: metav1.NowMicro(), Volumes: []volume.VolumeReport{{
			Handles:   []volume.Handle{drivers.Join(blockDriver, firstPodOf(m.name))},
			Condition: &volume.Condition{Kind: volume.Inaccessible, Reason: "IOError"},
		}}}
		fakeapi.Edit(w.api, "", m.name, func(node *storagev1.CSINode) {
			metav1.SetMetaDataAnnotation(&node.ObjectMeta, volume.NodeReportKey(drivers.Name()), must(report.Encode()))
		})
	}
}
