package plan_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// outage simulates the storage, kubelets, hacontroller, StatefulSets and scheduler, one second at a
// time.
type outage struct {
	world *plantest.World
	nodes []string
	// pods are the nodes of the pods, empty while they wait for one.
	pods map[string]string
	// runsAt is when a pod that has a node runs there.
	runsAt map[string]time.Time
	// dead are the nodes from which a pod's volume cannot be reached, "*" for all.
	dead map[string]string
	// held are the volumes that a node is held for.
	held map[string]map[string]bool
	// mostDown is how many pods had no node, or did not run there, at the worst moment.
	mostDown int
	// after names the pod that must write before a pod is recreated, as in an OrderedReady StatefulSet.
	after map[string]string
}

func newOutage(nodes, podsOnEach int) *outage {
	o := &outage{
		world: plantest.New(), pods: map[string]string{}, runsAt: map[string]time.Time{}, dead: map[string]string{}, held: map[string]map[string]bool{},
	}
	for i := range nodes {
		node := fmt.Sprintf("n%d", i)
		o.nodes = append(o.nodes, node)
		o.held[node] = map[string]bool{}
		o.world.Add("node " + node)
		for j := range podsOnEach {
			name := fmt.Sprintf("p%d-%d", i, j)
			o.world.Add("volume " + name)
			o.place(name, node)
		}
	}
	return o
}

func (o *outage) place(name, node string) {
	o.pods[name], o.runsAt[name] = node, o.world.Now
	o.world.Add(fmt.Sprintf("pod %s on=%s uses=%s uid=%s-%d", name, node, name, name, o.world.Now.Unix()),
		fmt.Sprintf("attached %s %s uid=va-%s-%d", name, node, name, o.world.Now.Unix()))
}

func (o *outage) reaches(name, node string) bool { return o.dead[name] != "*" && o.dead[name] != node }

// second lets a second pass.
func (o *outage) second() plantest.Decision {
	w := o.world
	w.Now = w.Now.Add(time.Second)
	o.report()
	d := w.Decide()
	for _, a := range d.Answers {
		if a.Action == move.Permits {
			for _, pod := range a.Closure.Pods {
				o.evict(pod.Name, a.Key.Node)
			}
		}
	}
	o.release()
	o.schedule()
	down := 0
	for name, node := range o.pods {
		if node == "" || w.Now.Before(o.runsAt[name]) {
			down++
		}
	}
	o.mostDown = max(o.mostDown, down)
	return d
}

// report updates the verdicts about the mounted volumes.
func (o *outage) report() {
	w := o.world
	for name, node := range o.pods {
		if node == "" {
			continue
		}
		key := volume.Key{Handle: volume.Handle("h-" + name), Node: node}
		switch v, known := w.Verdicts[key]; {
		case o.reaches(name, node):
			delete(w.Verdicts, key)
		case !known || v.Suspect():
			w.Add(fmt.Sprintf("verdict %s %s", name, node))
		}
	}
	for key, v := range w.Verdicts {
		if v.Suspect() && !w.Now.Before(v.SuspectUntil) {
			delete(w.Verdicts, key)
		}
	}
}

func (o *outage) evict(name, node string) {
	o.held[node][name] = true
	o.pods[name] = ""
	o.world.Add("node "+node+" held", "remove attached "+name+" "+node, "verdict "+name+" "+node+" suspect=10m", "pod "+name+" phase=Pending uses="+name)
	if !o.recreated(name) {
		o.world.Add("remove pod " + name)
	}
}

// recreated reports whether all lower ordinals of a pod write.
func (o *outage) recreated(name string) bool {
	lower, ok := o.after[name]
	return !ok || o.writes(lower) && o.recreated(lower)
}

func (o *outage) writes(name string) bool {
	node := o.pods[name]
	return node != "" && o.reaches(name, node) && !o.world.Now.Before(o.runsAt[name])
}

// release takes the hold off nodes whose volumes have recovered.
func (o *outage) release() {
	w := o.world
	for node, names := range o.held {
		for name := range names {
			key := volume.Key{Handle: volume.Handle("h-" + name), Node: node}
			_, cleared := w.Memory.Cleared[key]
			if _, adverse := w.Verdicts[key]; !adverse || cleared {
				delete(names, name)
			}
		}
		if len(names) == 0 && len(w.Nodes[node].Spec.Taints) > 0 {
			w.Add("node " + node)
		}
	}
}

// schedule binds pods that wait, and lets those run that can mount their volume.
func (o *outage) schedule() {
	w := o.world
	for _, name := range slices.Sorted(maps.Keys(o.pods)) {
		if o.pods[name] == "" && o.recreated(name) {
			for _, node := range o.nodes {
				if len(w.Nodes[node].Spec.Taints) == 0 {
					o.place(name, node)
					o.runsAt[name] = w.Now.Add(5 * time.Second)
					break
				}
			}
		}
		if o.pods[name] == "" {
			continue
		}
		pod := w.Pods["default/"+name]
		if !o.reaches(name, o.pods[name]) && w.Now.Before(o.runsAt[name]) {
			o.runsAt[name] = w.Now.Add(5 * time.Second) // The mount fails, and is tried again.
		}
		if pod.Status.Phase = v1.PodRunning; w.Now.Before(o.runsAt[name]) {
			pod.Status.Phase = v1.PodPending
		}
	}
}

func (o *outage) writing() (n int) {
	for name := range o.pods {
		if o.writes(name) {
			n++
		}
	}
	return n
}

// play lets time pass until done, or for an hour.
func (o *outage) play(done func(plantest.Decision) bool) time.Duration {
	begun := o.world.Now
	for o.world.Now.Sub(begun) < time.Hour && !done(o.second()) {
	}
	return o.world.Now.Sub(begun)
}

// The storage was away for two minutes, and then every
// mount of before stays dead, on all nodes. Every pod is moved in the end, few at a time.
func TestAllPodsLeaveDeadMounts_B4(t *testing.T) {
	for _, tc := range []struct {
		nodes, pods int
		down        int
		within      time.Duration
	}{{3, 2, 2, 10 * time.Minute}, {2, 3, 3, 10 * time.Minute}, {10, 3, 6, 10 * time.Minute}} {
		o := newOutage(tc.nodes, tc.pods)
		for name := range o.pods {
			o.dead[name] = "*"
		}
		for range 120 {
			if d := o.second(); len(movedFrom(d)) > 0 {
				t.Fatalf("pods leave %v during the outage", movedFrom(d))
			}
		}
		for name, node := range o.pods {
			o.dead[name] = node
		}
		took := o.play(func(d plantest.Decision) bool {
			return o.writing() == len(o.pods) && d.Breaker.State == status.BreakerClosed
		})
		t.Logf("%d nodes with %d pods each: all write %s after the outage, at most %d were down at once", tc.nodes, tc.pods, took, o.mostDown)
		if o.writing() < len(o.pods) || took > tc.within || o.mostDown > tc.down {
			t.Errorf("%d of %d pods write after %s (want %s), and %d were down at once (want %d)", o.writing(), len(o.pods), took, tc.within, o.mostDown, tc.down)
		}
		held := 0
		for _, names := range o.held {
			held += len(names)
		}
		if held > 0 {
			t.Errorf("%d holds are left", held)
		}
	}
}

// While the storage is away the trials fail, and take one pod
// each, with longer and longer pauses. When it comes back the pods of the trials show it.
func TestTrialsDuringAnOutage(t *testing.T) {
	o := newOutage(5, 2)
	for name := range o.pods {
		o.dead[name] = "*"
	}
	for range 45 * 60 {
		o.second()
	}
	if o.mostDown < 2 || o.mostDown > 3 {
		t.Fatalf("%d pods were taken from their nodes within 45 minutes, want one for each trial", o.mostDown)
	}
	for name, node := range o.pods {
		o.dead[name] = ""
		if !o.world.Now.Before(o.runsAt[name]) {
			o.dead[name] = node
		}
	}
	if took := o.play(func(plantest.Decision) bool { return o.writing() == len(o.pods) }); took > 10*time.Minute {
		t.Errorf("all write %s after the outage", took)
	}
}

// In closed state a node that failed is not trusted again soon,
// though its pods run elsewhere.
func TestOneBadNodeStaysHeld(t *testing.T) {
	o := newOutage(3, 1)
	o.dead["p0-0"] = "n0"
	o.play(func(plantest.Decision) bool { return o.writing() == len(o.pods) })
	for range 9 * 60 {
		o.second()
		if len(o.held["n0"]) == 0 {
			t.Fatalf("n0 is released %s after the failure", o.world.Now.Sub(plantest.Noon))
		}
	}
}

// A pod that stays on its node or is deleted proves nothing about the storage, so the next pod gets a
// trial.
func TestInconclusiveTrial(t *testing.T) {
	for _, lines := range [][]string{nil, {"remove pod a-0", "remove attached a n1"}} {
		w := plantest.New("node n1", "node n2", "node n3", "volume a", "pod a-0 on=n1 uses=a", "attached a n1", "verdict a n1",
			"volume b", "pod b-0 on=n1 uses=b", "attached b n1", "verdict b n1",
			"volume c", "pod c-0 on=n2 uses=c", "attached c n2", "verdict c n2")
		trial := func() (moved []string) {
			for _, a := range w.Decide().Answers {
				if a.Action == move.Permits {
					moved = append(moved, a.PV)
				}
			}
			return moved
		}
		trial()
		w.Now = w.Now.Add(w.Policy.StormCooldown)
		if got := trial(); !slices.Equal(got, []string{"a"}) {
			t.Fatalf("the first trial moves %v", got)
		}
		w.Now = w.Now.Add(budget.TrialTimeout)
		w.Add(lines...)
		if got := trial(); !slices.Equal(got, []string{"b"}) || w.Memory.Strictest().State() != status.BreakerHalfOpen {
			t.Errorf("%q: the breaker is %s, and the next trial moves %v, want b", lines, w.Memory.Strictest().State(), got)
		}
	}
}

// Pods that the trial does not move still have their dead mounts of the shared volume.
func TestTrialSucceedsBesidePodsThatItDidNotMove(t *testing.T) {
	for name, lines := range map[string][]string{
		"on its node":     {"pod agent on=n1 uses=data:ro owner=DaemonSet/d", "volume b", "pod db-1 on=n2 uses=b", "attached b n2", "verdict b n2"},
		"on another node": {"pod db-1 on=n2 uses=data", "attached data n2", "verdict data n2"},
	} {
		w := plantest.Base("volume data modes=RWX").Add(lines...)
		w.Decide()
		w.Now = w.Now.Add(w.Policy.StormCooldown)
		if got := movedPods(w.Decide()); !slices.Equal(got, []string{"db-0"}) {
			t.Fatalf("%s: the trial moves %v", name, got)
		}
		w.Add("pod db-0 on=n3 uses=data uid=next").Decide()
		w.Now = w.Now.Add(budget.TrialMinRunTime)
		if d := w.Decide(); d.Memory.Strictest().Trials != 2 {
			t.Errorf("%s: the trial has not succeeded: %+v", name, d.Memory.Trials)
		}
	}
}
