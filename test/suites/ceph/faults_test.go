//go:build integration && real

package ceph

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	faults = flag.Int("faults", 10, "number of random faults with the controllers on the host's network; the pod network gets half as many")
	seed   = flag.Uint64("seed", 1, "decides the order of the faults and the pauses between them")
)

// longestPause is the period of a node's Lease.
const longestPause = 10 * time.Second

// fault is what happens to the workloads' node.
type fault struct {
	name           string
	inject, repair func(*rig.Machine, context.Context) error
}

// Only a pulled cord ends with a boot, so the other nodes return with their old mounts.
var (
	deadKubelet = fault{"dead kubelet", (*rig.Machine).KillKubelet, (*rig.Machine).StartKubelet}
	pulledCord  = fault{"pulled cord", (*rig.Machine).PowerOff, (*rig.Machine).Boot}
	partition   = fault{"partition", (*rig.Machine).Partition, (*rig.Machine).Reconnect}
)

// failure is one fault on one node.
type failure struct {
	fault
	*outage
	old *v1.Pod
	// commit and line are the seconds from the fault to the successors' first writes.
	commit, line float64
}

func TestNoWriteIsLostUnderRandomFaults(t *testing.T) {
	ctx := rig.Context(t, setupBound+time.Duration(*faults)*faultBound)
	w := newWorld(ctx, t, allPatches(t)...)
	w.failAtRandom((*faults + 1) / 2)
	w.verify(rig.Context(t, faultBound))
}

// failAtRandom takes the workloads through that many random faults, and logs the times of each kind.
func (w *world) failAtRandom(count int) {
	t := w.t
	random := rand.New(rand.NewPCG(*seed, 0))
	kinds := []fault{deadKubelet, pulledCord, partition}
	commits, lines := map[string][]float64{}, map[string][]float64{}
	for i := range count {
		// So even a short run has each kind.
		if i%len(kinds) == 0 {
			random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
		}
		ctx := rig.Context(t, faultBound)
		rig.Pause(ctx, time.Duration(random.Int64N(int64(longestPause))))
		f := w.fail(ctx, kinds[i%len(kinds)])
		w.awaitMove(ctx, f)
		w.repair(ctx, f)
		w.awaitProtected(ctx)
		commits[f.name], lines[f.name] = append(commits[f.name], f.commit), append(lines[f.name], f.line)
	}
	for _, kind := range slices.Sorted(maps.Keys(commits)) {
		t.Logf("%-12s %2d times: next commit on RBD after %s, next line on CephFS after %s", kind, len(commits[kind]), summary(commits[kind]), summary(lines[kind]))
	}
}

// The first node's fence can be lifted only by a quorum, which needs the monitor that the node's hold keeps out.
func TestOverlappingFailuresEndByThemselves(t *testing.T) {
	w := newWorld(rig.Context(t, setupBound+2*faultBound), t, recipe("driver.yaml"))
	ctx := rig.Context(t, 2*faultBound)
	first := w.fail(ctx, pulledCord)
	w.awaitMove(ctx, first)
	w.evictAll(ctx, first.node)

	second := w.fail(ctx, pulledCord)
	w.repair(ctx, first)
	// The monitor can start only without the taint, so here the taint has to end before the fence. The hold does not.
	w.MustAwait(ctx, t, "the hold on "+first.node+" ends", func() bool {
		return !slices.ContainsFunc(slices.Collect(maps.Keys(w.Node(first.node).Annotations)), hold.IsKey)
	})
	first.ended = time.Now()
	w.logf("  the hold on %s has ended", first.node)
	w.awaitMove(ctx, second)
	w.repair(ctx, second)
	w.verify(ctx)
}

func (w *world) fail(ctx context.Context, kind fault) *failure {
	old := w.db.Pod()
	if node := w.Pod(rig.Namespace, filesName+"-0").Spec.NodeName; node != old.Spec.NodeName {
		w.t.Fatalf("the database is on %s, but the CephFS writer on %s", old.Spec.NodeName, node)
	}
	f := &failure{fault: kind, outage: w.beginOutage(old.Spec.NodeName), old: old}
	w.logf("%s on %s", f.name, f.node)
	rig.Must(w.t, f.inject(w.Machine(f.node), ctx))
	return f
}

// awaitMove waits until both workloads write elsewhere. It checks CephFS first, because an RBD client that has
// escaped the fence keeps its successor from starting.
func (w *world) awaitMove(ctx context.Context, f *failure) {
	f.line = w.files.awaitSuccessor(ctx, w.t).Sub(f.began).Seconds()
	_, err := w.files.verify(ctx, w.ceph)
	rig.Must(w.t, err)
	pod, first, err := w.db.AwaitSuccessor(ctx, f.old)
	rig.Must(w.t, err)
	f.commit = first.Acknowledged.Sub(f.began).Seconds()
	_, last, _ := w.db.CommitsOf(f.old)
	w.logf("  last commit after %.0f s; on %s, next commit after %.0f s and next line after %.0f s",
		max(0, last.Acknowledged.Sub(f.began).Seconds()), pod.Spec.NodeName, f.commit, f.line)
	if f.name == deadKubelet.name && last.Sent.Before(f.began.Add(longestPause)) {
		w.t.Fatal("the old pod stopped committing with its kubelet, so the fence was not put to the test")
	}
}

// repair ends the fault, and waits until the node may take any pod again.
func (w *world) repair(ctx context.Context, f *failure) {
	began := time.Now()
	rig.Must(w.t, f.repair(w.Machine(f.node), ctx))
	w.MustAwait(ctx, w.t, f.node+" has no taint", func() bool { return len(w.Node(f.node).Spec.Taints) == 0 })
	f.ended = time.Now()
	w.logf("  %s has no taint %.0f s after its repair", f.node, f.ended.Sub(began).Seconds())
}

// evictAll does what Kubernetes does after five minutes, and waits until only the node's monitor and OSD are pending.
func (w *world) evictAll(ctx context.Context, node string) {
	for _, pod := range w.pods(ctx, "spec.nodeName="+node) {
		if metav1.GetControllerOf(&pod).Kind == "ReplicaSet" && pod.DeletionTimestamp == nil {
			rig.Must(w.t, w.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{}))
		}
	}
	w.eventually(ctx, func() error {
		var pending []string
		for _, pod := range w.pods(ctx, "status.phase=Pending") {
			pending = append(pending, pod.Labels["app"])
		}
		if slices.Sort(pending); !slices.Equal(pending, []string{"rook-ceph-mon", "rook-ceph-osd"}) {
			return fmt.Errorf("the pending pods are those of %q", pending)
		}
		return nil
	})
}

// summary is the median and the range.
func summary(seconds []float64) string {
	slices.Sort(seconds)
	n := len(seconds)
	return fmt.Sprintf("%.0f s (%.0f to %.0f)", (seconds[(n-1)/2]+seconds[n/2])/2, seconds[0], seconds[n-1])
}
