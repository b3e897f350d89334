package failover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/component-base/metrics/testutil"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// health is a source of verdicts that a test sets.
type health struct {
	mu       sync.Mutex
	verdicts []volume.Verdict
	overdue  []string
	changed  chan struct{}
}

func (h *health) Overdue() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.overdue
}

func (h *health) setOverdue(nodes ...string) {
	h.mu.Lock()
	h.overdue = nodes
	h.mu.Unlock()
	h.set(h.Verdicts()...)
}

func (h *health) Verdicts() []volume.Verdict {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.verdicts)
}

func (h *health) VerdictsAndFailedNodes() ([]volume.Verdict, []string) {
	verdicts := h.Verdicts()
	return verdicts, plantest.FailedNodesOf(verdicts)
}

func (h *health) Evidence() volume.NodeEvidence { return volume.NodeEvidence{} }

func (h *health) Unmonitored(string) string { return "" }

func (h *health) Changed() <-chan struct{} { return h.changed }

func (h *health) set(vs ...volume.Verdict) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.verdicts = vs
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// fails is a confirmed verdict.
func fails(vol, node string) volume.Verdict {
	return volume.Verdict{
		Key: volume.Key{Handle: volume.Handle("h-" + vol), Node: node}, State: volume.StateInaccessible,
		Confirmed: true, Since: time.Now().Add(-10 * time.Second), ConfirmedAt: time.Now(),
	}
}

// recorder keeps events as one line each.
type recorder struct {
	record.EventRecorder // only Event is used

	mu    sync.Mutex
	lines []string
}

func (r *recorder) Event(obj runtime.Object, kind, reason, message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ref := obj.(*v1.ObjectReference)
	r.lines = append(r.lines, fmt.Sprintf("%s %s %s: %s", ref.Kind+"/"+ref.Name, kind, reason, message))
}

// drain returns and clears the events so far.
func (r *recorder) drain() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	lines := r.lines
	r.lines = nil
	return lines
}

// rig runs a controller on a world within a bubble of synctest.
type rig struct {
	t        *testing.T
	c        *Controller
	client   *fakeapi.Server
	health   *health
	failing  chan string
	events   *recorder
	registry metrics.KubeRegistry
}

func run(t *testing.T, w *plantest.World, test func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{
			t: t, client: fakeapi.New(w.Objects()...), failing: make(chan string), events: &recorder{},
			health: &health{changed: make(chan struct{}, 1)}, registry: metrics.NewKubeRegistry(),
		}
		factory := fakeapi.NewInformers(r.client)
		policy := w.Policy
		policy.HoldOff = 0
		var err error
		r.c, err = New(Config{
			Policy: policy, Health: r.health, Leases: r.health, Informers: factory, Failing: r.failing,
			Recorder: r.events, Registry: r.registry, Fences: w.Offers, Subject: w.Subject,
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		factory.Start(ctx.Done())
		done := make(chan error)
		go func() { done <- r.c.Run(ctx) }()
		synctest.Sleep(time.Second)
		defer func() {
			cancel()
			if err := <-done; err != nil {
				t.Errorf("Run: %v", err)
			}
			factory.Shutdown()
		}()
		test(t, r)
	})
}

// wantSent checks the next name that is sent within the time; "" for none.
func (r *rig) wantSent(want string, within time.Duration) {
	r.t.Helper()
	var got string
	select {
	case got = <-r.failing:
	case <-time.After(within):
	}
	if got != want {
		r.t.Fatalf("sent %q within %s, want %q", got, within, want)
	}
}

func (r *rig) wantNoTargets() {
	r.t.Helper()
	if targets, ok := r.c.Targets("data"); ok {
		r.t.Fatalf("targets %+v, want none", targets)
	}
}

func (r *rig) awaitReconcile() {
	synctest.Sleep(50 * time.Millisecond)
}

func TestNameIsSentWithinMilliseconds(t *testing.T) {
	run(t, plantest.Cluster(), func(t *testing.T, r *rig) {
		begun := time.Now()
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
		if took := time.Since(begun); took > 5*time.Millisecond {
			t.Errorf("took %s", took)
		}
		targets, ok := r.c.Targets("data")
		if !ok || len(targets) != 1 || targets[0].Node != "n1" || targets[0].VolumeAttachmentUID != "uid-va-data-n1" ||
			len(targets[0].PodUIDs) != 1 || targets[0].PodUIDs[0] != "uid-db-0" {
			t.Fatalf("targets %+v, %t", targets, ok)
		}
		r.wantEvents()
		// The name is resent in case the receiver dropped it.
		r.wantSent("", resendAfter-time.Second)
		r.wantSent("data", time.Minute)
		if spent := r.c.memory.Spent; len(spent) > 0 {
			t.Errorf("counted again: %+v", spent)
		}
	})
}

func TestEveryFailureOfAVolumeIsSent(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
		next := plantest.New("pod db-0 on=n2 uses=data uid=second", "attached data n2")
		fakeapi.Delete[v1.Pod](r.client, "default", "db-0")
		fakeapi.Delete[storagev1.VolumeAttachment](r.client, "", "va-data-n1")
		r.client.Add(next.Pods["default/db-0"], next.Attachments["va-data-n2"])
		r.awaitReconcile()
		r.health.set()
		r.awaitReconcile()
		r.health.set(fails("data", "n2"))
		r.wantSent("data", time.Second)
	})
}

func TestOneEventPerRefusal(t *testing.T) {
	run(t, plantest.Cluster("pod db-0 on=n1 uses=data owner=none"), func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.awaitReconcile()
		time.Sleep(10 * time.Minute)
		for range 5 {
			r.health.set(fails("data", "n1"))
			r.awaitReconcile()
		}
		r.wantEvents("Pod/db-0 Warning FailoverRefused: allow-ownerless=true")
		r.wantSent("", time.Second)
		r.wantNoTargets()
		// A new reason causes a new event.
		fakeapi.Edit(r.client, "default", "db-0", func(pod *v1.Pod) { pod.Labels = map[string]string{volume.ScopeKey: "disabled"} })
		r.awaitReconcile()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: OptedOut")
		answers, err := r.c.Explain("default", "db-0")
		if err != nil || len(answers) != 1 || answers[0].Action != move.Refuses {
			t.Errorf("explained as %+v, %v", answers, err)
		}
		r.wantMetric(`
# HELP ha_sidecar_failover_decisions_total [ALPHA] Decisions on a volume of a node, counted when the action or its first reason changes.
# TYPE ha_sidecar_failover_decisions_total counter
ha_sidecar_failover_decisions_total{action="refuse",reason="OptedOut"} 1
ha_sidecar_failover_decisions_total{action="refuse",reason="OwnerlessPod"} 1
`, "ha_sidecar_failover_decisions_total")
	})
}

func TestObserveShowsAndMovesNothing(t *testing.T) {
	run(t, plantest.Cluster("policy mode=observe"), func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("", 5*time.Minute)
		r.wantEvents("Pod/db-0 Warning FailoverWouldMove")
		r.wantNoTargets()
		if d := plantest.DecisionOf(r.c.Plan()); len(d.Answers) != 1 || d.Answers[0].Action != move.Permits {
			t.Errorf("decisions %+v", d)
		}
	})
}

// During a mass failure every waiting pod gets an event. Then one pod moves as a trial.
func TestPodsThatWaitForTheBreakerHaveAnEvent_D5(t *testing.T) {
	w := plantest.Cluster("volume b", "pod b-0 on=n2 uses=b", "attached b n2", "volume c", "pod c-0 on=n3 uses=c", "attached c n3")
	run(t, w, func(_ *testing.T, r *rig) {
		for range 3 {
			r.health.set(fails("data", "n1"), fails("b", "n2"), fails("c", "n3"))
			r.awaitReconcile()
		}
		r.wantSent("", 4*time.Minute)
		r.wantEvents("CSIDriver/"+plantest.Driver+" Warning FailoverBreakerOpen", "Pod/b-0 Warning FailoverDelayed: BreakerOpen",
			"Pod/c-0 Warning FailoverDelayed: BreakerOpen", "Pod/db-0 Warning FailoverDelayed: BreakerOpen")
		r.wantMetric(`
# HELP ha_sidecar_failover_breaker_open [ALPHA] 1 while the circuit breaker is open or half-open: too many nodes fail, and nothing is moved but trials.
# TYPE ha_sidecar_failover_breaker_open gauge
ha_sidecar_failover_breaker_open 1
`, "ha_sidecar_failover_breaker_open")
		r.wantSent("data", 2*time.Minute)
		r.awaitReconcile()
		r.wantEvents("CSIDriver/"+plantest.Driver+" Normal FailoverBreakerHalfOpen",
			"Pod/b-0 Warning FailoverDelayed: BreakerHalfOpen", "Pod/c-0 Warning FailoverDelayed: BreakerHalfOpen")
		r.health.set()
		r.wantSent("", budget.TrialMinRunTime+2*time.Second)
		r.wantEvents("CSIDriver/" + plantest.Driver + " Normal FailoverBreakerClosed")
	})
}

// A wait that is usually short gets an event after a minute.
func TestOtherWaitsHaveAnEventToo_D5(t *testing.T) {
	run(t, plantest.Cluster("remove attached data n1"), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		synctest.Sleep(waitEventDelay - time.Second)
		r.wantEvents()
		synctest.Sleep(plan.ResyncPeriod + time.Second)
		r.wantEvents("Pod/db-0 Warning FailoverDelayed: AttachmentMissing")
	})
}

// A recovery withdraws a name that has not been received yet.
func TestRecoveryCancels(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.awaitReconcile()
		r.health.set()
		r.awaitReconcile()
		r.wantSent("", 5*time.Minute)
		r.wantNoTargets()
	})
}

// Only failures that outlast the hold-off cause a move.
func TestRecoveryWithinHoldOff(t *testing.T) {
	run(t, plantest.Cluster("volume b", "pod b-0 on=n1 uses=b", "attached b n1"), func(t *testing.T, r *rig) {
		r.c.cfg.HoldOff, r.c.started = 15*time.Second, time.Now()
		begun := time.Now()
		r.health.set(fails("data", "n1"), fails("b", "n1"))
		r.wantSent("", 10*time.Second)
		r.health.set(fails("b", "n1"))
		r.wantSent("b", time.Minute)
		if took := time.Since(begun); took < 15*time.Second || took > 15*time.Second+100*time.Millisecond {
			t.Errorf("after %s", took)
		}
	})
}

// A veto withdraws the targets of a granted move. The name is resent when the veto ends.
func TestPauseBetweenNameAndTargets(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
		fakeapi.Edit(r.client, "", "n1", func(n *v1.Node) { n.Annotations = map[string]string{volume.AnnotationPaused: "new cables"} })
		r.awaitReconcile()
		r.wantNoTargets()
		r.awaitReconcile()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: new cables")
		fakeapi.Edit(r.client, "", "n1", func(n *v1.Node) { n.Annotations = nil })
		r.wantSent("data", time.Second)
	})
}

// The name is resent for each additional node.
func TestSharedVolumeFailsOnTwoNodes(t *testing.T) {
	w := plantest.New("policy max-failing-nodes=100%", "node n1", "node n2", "node n3", "volume web modes=RWX",
		"pod a on=n1 uses=web", "pod b on=n2 uses=web", "attached web n1", "attached web n2")
	run(t, w, func(t *testing.T, r *rig) {
		nodes := func() (out []string) {
			targets, _ := r.c.Targets("web")
			for _, target := range targets {
				out = append(out, target.Node)
			}
			return out
		}
		first := fails("web", "n1")
		time.Sleep(time.Second)
		for _, step := range []struct {
			verdicts []volume.Verdict
			received string
			nodes    []string
		}{
			{[]volume.Verdict{first}, "web", []string{"n1"}},
			{[]volume.Verdict{first, fails("web", "n2")}, "web", []string{"n1", "n2"}},
			{[]volume.Verdict{fails("web", "n2")}, "", []string{"n2"}},
		} {
			r.health.set(step.verdicts...)
			r.wantSent(step.received, time.Second)
			if got := nodes(); !slices.Equal(got, step.nodes) {
				t.Fatalf("%d verdicts: targets on %v, want %v", len(step.verdicts), got, step.nodes)
			}
		}
	})
}

// The event of a lasting refusal is repeated before it expires. A new failure gets a new event after
// eventStateTTL.
func TestRefusalEventIsRepeated(t *testing.T) {
	run(t, plantest.Cluster("pod db-0 on=n1 uses=data owner=none"), func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.awaitReconcile()
		for _, want := range []int{1, 1, 1} {
			if events := r.events.drain(); len(events) != want {
				t.Fatalf("events %q, want %d", events, want)
			}
			time.Sleep(events.RepeatAfter + time.Minute)
			r.awaitReconcile()
		}
		r.events.drain()
		for _, healthyFor := range []time.Duration{eventStateTTL / 2, eventStateTTL + time.Minute} {
			r.health.set()
			r.awaitReconcile()
			time.Sleep(healthyFor)
			r.health.set(fails("data", "n1"))
			r.awaitReconcile()
			if reported := len(r.events.drain()) == 1; reported != (healthyFor > eventStateTTL) {
				t.Errorf("after %v without failure: reported %v", healthyFor, reported)
			}
		}
	})
}

// A second PersistentVolume has the handle of a volume in the closure. No pod on the node uses it, so
// only the handle index finds it.
func TestHandleOfAMemberIsShared(t *testing.T) {
	w := plantest.Cluster("volume log", "pod db-0 on=n1 uses=data,log", "attached log n1", "volume alias handle=h-log")
	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("", time.Second)
		if a := plantest.DecisionOf(r.c.Plan()).Answers; len(a) != 1 || a[0].Primary().Reason != move.InconsistentObjects {
			t.Fatalf("answers %+v", a)
		}
	})
}

func TestNotDetachedIsReportedOnTheAttachment(t *testing.T) {
	run(t, plantest.Cluster("remove pod db-0", "policy fence=none"), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("", plan.IdleGrace-time.Second)
		r.wantEvents()
		r.wantSent("", 10*time.Second)
		r.wantEvents("VolumeAttachment/va-data-n1 Warning FailoverRefused: NotDetached: no pod on node n1")
	})
}

func TestTargetsOnHasEachClosureOfTheNodeOnce(t *testing.T) {
	w := plantest.Cluster("policy max-failing-nodes=100%", "volume log modes=RWX", "attached log n1", "pod db-0 on=n1 uses=data,log has=hostPath",
		"pod agent on=n1 uses=log owner=DaemonSet/d", "volume b", "pod b-0 on=n1 uses=b", "attached b n1",
		"volume c", "pod c-0 on=n1 uses=c owner=none", "attached c n1", "volume d", "pod d-0 on=n2 uses=d", "attached d n2", "node n2 not-ready")
	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"), fails("log", "n1"), fails("b", "n1"), fails("c", "n1"), fails("d", "n2"))
		r.awaitReconcile()
		const noFence = "pod default/db-0 can write to volumes that cannot be fenced: vol-2 (hostPath /etc/localtime)"
		for node, want := range map[string][][]volume.Target{
			"n1": {{{PV: "b", Node: "n1", VolumeAttachmentUID: "uid-va-b-n1", PodUIDs: []types.UID{"uid-b-0"}}}, {
				{PV: "data", Node: "n1", VolumeAttachmentUID: "uid-va-data-n1", PodUIDs: []types.UID{"uid-db-0"}, NoFence: noFence},
				{PV: "log", Node: "n1", VolumeAttachmentUID: "uid-va-log-n1", PodUIDs: []types.UID{"uid-db-0"}, NoFence: noFence, StayingPodUIDs: []types.UID{"uid-agent"}},
			}},
			"n2": {{{PV: "d", Node: "n2", VolumeAttachmentUID: "uid-va-d-n2", PodUIDs: []types.UID{"uid-d-0"}, NodeFailed: true}}},
			"n3": nil,
		} {
			if diff := cmp.Diff(want, r.c.TargetsOn(node)); diff != "" {
				t.Errorf("%s (-want +got):\n%s", node, diff)
			}
		}
	})
}

// Several PersistentVolumes may name one share, and one name stands for them all.
func TestVolumeWithoutAttachmentIsSent(t *testing.T) {
	w := plantest.Cluster("driver attach-not-required", "remove attached data n1", "volume data modes=RWX", "volume share modes=RWX handle=h-data", "pod web on=n1 uses=share")
	run(t, w, func(t *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("data", time.Second)
		want := []volume.Target{{PV: "data", Node: "n1", PodUIDs: []types.UID{"uid-db-0"}}, {PV: "share", Node: "n1", PodUIDs: []types.UID{"uid-web"}}}
		if got, _ := r.c.Targets("data"); !cmp.Equal(want, got) {
			t.Errorf("targets %+v", got)
		}
	})
}

func TestChangedScopeOfClaimOrStatefulSetCountsAtOnce(t *testing.T) {
	run(t, plantest.Cluster("policy scope=opt-in", "statefulset db"), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("", time.Second)
		r.wantEvents("Pod/db-0 Warning FailoverRefused: NotOptedIn")
		fakeapi.Edit(r.client, "default", "db", func(set *appsv1.StatefulSet) { set.Annotations = map[string]string{volume.ScopeKey: "enabled"} })
		r.wantSent("data", time.Second)
		fakeapi.Edit(r.client, "default", "data", func(claim *v1.PersistentVolumeClaim) {
			claim.Annotations = map[string]string{volume.ScopeKey: "disabled"}
		})
		r.wantSent("", time.Second)
		r.wantNoTargets()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: disabled on claim data")
	})
}

func TestNamespaceWithoutPodsOptsItsLeftoverVolumeOut(t *testing.T) {
	run(t, plantest.Cluster("remove pod db-0", "namespace default"+plantest.OptOut), func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		r.wantSent("", 2*plan.IdleGrace)
		r.wantEvents("VolumeAttachment/va-data-n1 Warning FailoverRefused: disabled on the namespace")
	})
}

func TestOverdueNodeIsShownOnThePod(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		r.health.setOverdue("n2")
		r.health.set(fails("data", "n1"))
		r.wantSent("", 10*time.Second)
		r.wantEvents("Pod/db-0 Warning FailoverDelayed: node n2, which no longer renews its Lease")
		r.health.setOverdue()
		r.wantSent("data", time.Second)
	})
}

// No verdict and no event of an informer calls for a decision here.
func TestHoldIsClearedForAPodThatBecomesUnschedulable(t *testing.T) {
	run(t, plantest.Cluster("node n2 held-for=lost"), func(t *testing.T, r *rig) {
		if r.c.Cleared("h-lost", "n2") {
			t.Fatal("cleared without need")
		}
		r.client.Add(plantest.New("pod web unschedulable selector=kubernetes.io/hostname=n2").Pods["default/web"])
		r.wantSent("", 6*time.Second)
		if !r.c.Cleared("h-lost", "n2") {
			t.Error("not cleared")
		}
	})
}

// Two volumes of one pod fail; one name is enough, and
// when that volume recovers the other takes over.
func TestOneNamePerClosure(t *testing.T) {
	w := plantest.Cluster("volume log", "pod db-0 on=n1 uses=data,log", "attached log n1")
	run(t, w, func(t *testing.T, r *rig) {
		one, two := fails("data", "n1"), fails("log", "n1")
		r.health.set(one, two)
		r.wantSent("data", time.Second)
		r.wantSent("", time.Second)
		if targets, ok := r.c.Targets("data"); !ok || len(targets) != 2 {
			t.Fatalf("targets %+v", targets)
		}
		r.health.set(two)
		r.wantSent("log", time.Second)
	})
}

// Decisions and events continue while the receiver is blocked.
func TestSlowReaderStallsNothing(t *testing.T) {
	w := plantest.Cluster("volume b", "pod b-0 on=n1 uses=b owner=none", "attached b n1")
	run(t, w, func(_ *testing.T, r *rig) {
		r.health.set(fails("data", "n1"))
		time.Sleep(time.Minute)
		r.health.set(fails("data", "n1"), fails("b", "n1"))
		r.awaitReconcile()
		r.wantEvents("Pod/b-0 Warning FailoverRefused")
		r.wantSent("data", time.Second)
	})
}

func TestNotRunning(t *testing.T) {
	w := plantest.Cluster()
	factory := fakeapi.NewInformers(fakeapi.New(w.Objects()...))
	h := &health{changed: make(chan struct{}, 1)}
	h.set(fails("data", "n1"))
	c, err := New(Config{Policy: w.Policy, Health: h, Leases: h, Fences: w.Offers, Informers: factory, Failing: make(chan string)})
	if err != nil {
		t.Fatal(err)
	}
	if _, ok := c.Targets("data"); ok {
		t.Error("targets before Run")
	}
	if _, err := c.Explain("default", "db-0"); err == nil {
		t.Error("explained before Run")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := c.Run(ctx); err != nil {
		t.Errorf("Run on caches that never fill: %v", err)
	}
}

func (r *rig) wantMetric(want, name string) {
	r.t.Helper()
	if err := testutil.GatherAndCompare(r.registry, strings.NewReader(want), name); err != nil {
		r.t.Error(err)
	}
}

// wantEvents drains and checks the events. Each is "OBJECT TYPE REASON", optionally followed by ": "
// and a part of the message.
func (r *rig) wantEvents(want ...string) {
	r.t.Helper()
	got := r.events.drain()
	slices.Sort(got)
	if len(got) != len(want) {
		r.t.Fatalf("events %q, want %q", got, want)
	}
	for i := range want {
		event, code, _ := strings.Cut(want[i], ": ")
		if !strings.HasPrefix(got[i], event+": ") || !strings.Contains(got[i], code) {
			r.t.Errorf("event %q, want %q", got[i], want[i])
		}
	}
}

// An object of the wrong type makes the lister panic. The controller survives, and decides again once
// the object is gone.
func TestPanicDecidesNothingAndIsTriedAgain(t *testing.T) {
	run(t, plantest.Cluster(), func(t *testing.T, r *rig) {
		store := r.c.cfg.Informers.Core().V1().Nodes().Informer().GetStore()
		bad := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "bad"}}
		if err := store.Add(bad); err != nil {
			t.Fatal(err)
		}
		r.health.set(fails("data", "n1"))
		r.wantSent("", time.Second)
		const name = "ha_sidecar_failover_decide_panics_total"
		want := `# HELP ` + name + ` [ALPHA] Panics caught while deciding; nothing is decided then.
# TYPE ` + name + ` counter
` + name + " 1\n"
		r.wantMetric(want, name)
		if err := store.Delete(bad); err != nil {
			t.Fatal(err)
		}
		r.wantSent("data", 2*plan.ResyncPeriod)
	})
}
