package survey

import (
	"fmt"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// startLarge starts with a first survey that takes a minute, as with thousands of nodes. It returns the number of
// later forecasts of n0.
func (f *fixture) startLarge() *atomic.Int64 {
	var forecasts atomic.Int64
	forecasts.Store(-1)
	f.onSurvey(func() {
		if forecasts.Add(1) == 0 {
			time.Sleep(time.Minute)
		}
	})
	f.addPod("db-1", "n1", nil)
	f.start()
	advance(2 * time.Minute)
	return &forecasts
}

// budgetOf allows no eviction of the pods of a StatefulSet, and has its name.
func budgetOf(set string) *pdb {
	return aBudget(2, 2, func(b *pdb) { b.Name, b.Spec.Selector.MatchLabels["app"] = set, set })
}

func TestChangeShowsLongBeforeTheNextSurvey(t *testing.T) {
	optedOut := map[string]string{volume.ScopeKey: "disabled"}
	for name, c := range map[string]struct {
		change func(*fixture)
		want   []string
	}{
		"a new pod":     {func(f *fixture) { f.addPod("db-2", "n0", optOut) }, []string{"db-0 Moves", "db-2 Blocked OptedOut", "db-1 Moves"}},
		"a deleted pod": {func(f *fixture) { fakeapi.Delete[v1.Pod](f.api, namespace, "db-0") }, []string{"db-1 Moves"}},
		"a claim": {func(f *fixture) {
			fakeapi.Edit(f.api, namespace, "db-1", func(claim *v1.PersistentVolumeClaim) { claim.Annotations = optedOut })
		}, []string{"db-0 Moves", "db-1 Blocked OptedOut"}},
		"a namespace": {func(f *fixture) {
			fakeapi.Edit(f.api, "", namespace, func(ns *v1.Namespace) { ns.Labels = optedOut })
		}, []string{"db-0 Blocked OptedOut", "db-1 Blocked OptedOut"}},
		"a StatefulSet": {func(f *fixture) {
			f.api.Add(&appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "db", Labels: optedOut}})
		}, []string{"db-0 Blocked OptedOut", "db-1 Blocked OptedOut"}},
		"a budget": {func(f *fixture) { f.api.Add(budgetOf("db")) }, []string{"db-0 Blocked DisruptionBudget", "db-1 Blocked DisruptionBudget"}},
		"a node": {func(f *fixture) {
			fakeapi.Edit(f.api, "", "n1", func(node *v1.Node) { metav1.SetMetaDataAnnotation(&node.ObjectMeta, volume.AnnotationPaused, "repair") })
		}, []string{"db-0 Moves", "db-1 Blocked Paused"}},
		"the driver": {func(f *fixture) {
			fakeapi.Edit(f.api, "", driver, func(d *storagev1.CSIDriver) {
				metav1.SetMetaDataAnnotation(&d.ObjectMeta, volume.AnnotationPaused, "upgrade")
			})
		}, []string{"db-0 Blocked Paused", "db-1 Blocked Paused"}},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			f.startLarge()
			c.change(f)
			advance(minUpdateInterval)
			want(t, f.report(Query{}).Pods, func(p status.Pod) string { return p.Name + " " + lostPath(p) }, c.want...)
		})
	}
}

func TestPodsThatABudgetNoLongerHoldsGetANewForecast(t *testing.T) {
	edit := func(change func(*pdb)) func(*fixture) {
		return func(f *fixture) { fakeapi.Edit(f.api, namespace, "db", change) }
	}
	for name, change := range map[string]func(*fixture){
		"it is deleted":         func(f *fixture) { fakeapi.Delete[pdb](f.api, namespace, "db") },
		"it selects other pods": edit(func(b *pdb) { b.Spec = budgetOf("other").Spec }),
		"it loses its selector": edit(func(b *pdb) { b.Spec.Selector = nil }),
		"it has a pod to spare": edit(func(b *pdb) { b.Status = aBudget(3, 2).Status }),
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			f.api.Add(budgetOf("db"))
			f.startLarge()
			want(t, f.report(Query{}).Pods, lostPath, "Blocked DisruptionBudget", "Blocked DisruptionBudget")
			change(f)
			advance(minUpdateInterval)
			want(t, f.report(Query{}).Pods, lostPath, "Moves", "Moves")
		})
	}
}

// A list of the other pods takes at least a pointer for each, so the allocated bytes show whether a change makes one.
func TestCostOfAChangeDoesNotGrowWithOtherPods(t *testing.T) {
	// With the race detector, sync.Pool drops entries at random, which adds some kilobytes to the check of a selector. A
	// list of this many pods is far larger than that.
	const objects, others, pointer = 50, 4000, 8
	for kind, add := range map[string]func(*fixture, metav1.ObjectMeta){
		"StatefulSet": func(f *fixture, meta metav1.ObjectMeta) { f.api.Add(&appsv1.StatefulSet{ObjectMeta: meta}) },
		"budget":      func(f *fixture, meta metav1.ObjectMeta) { f.api.Add(budgetOf(meta.Name)) },
		"budget with an expression": func(f *fixture, meta metav1.ObjectMeta) {
			f.api.Add(aBudget(2, 2, func(b *pdb) { b.Spec.Selector = must(metav1.ParseToLabelSelector("app in (" + meta.Name + ")")) }))
		},
		"claim": func(f *fixture, meta metav1.ObjectMeta) { f.api.Add(&v1.PersistentVolumeClaim{ObjectMeta: meta}) },
		"namespace": func(f *fixture, meta metav1.ObjectMeta) {
			f.api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: meta.Name}})
		},
	} {
		t.Run(kind, func(t *testing.T) {
			bytesAmong := func(pods int) uint64 {
				var before, after runtime.MemStats
				synctest.Test(t, func(t *testing.T) {
					f := newFixture(t)
					for i := range pods {
						f.api.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprint("web-", i)}})
					}
					f.startLarge()
					runtime.ReadMemStats(&before)
					for i := range objects {
						add(f, metav1.ObjectMeta{Namespace: namespace, Name: fmt.Sprint("new", i)})
					}
					advance(minUpdateInterval)
					runtime.ReadMemStats(&after)
				})
				return (after.TotalAlloc - before.TotalAlloc) / objects
			}
			if alone, crowded := bytesAmong(0), bytesAmong(others); crowded >= alone+pointer*others {
				t.Errorf("a change allocates %d bytes among %d other pods, and %d without them", crowded, others, alone)
			}
		})
	}
}

func TestNodeThatHasNotChangedGetsNoNewForecast(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		forecasts := f.startLarge()
		fakeapi.Edit(f.api, "", "n0", func(node *v1.Node) { node.Status.Conditions[0].LastHeartbeatTime = metav1.Now() })
		f.addPod("db-2", "n1", nil)
		f.api.Add(&appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "other"}}, budgetOf("other"))
		if advance(time.Hour); forecasts.Load() != 0 {
			t.Errorf("%d forecasts of n0", forecasts.Load())
		}
	})
}

func TestNarrowChangeComesBeforeOneOfAllNodes(t *testing.T) {
	var c changes
	var all []string
	for i := range 3 * nodesPerUpdate {
		all = append(all, fmt.Sprint("n", i))
	}
	c.add(all...)
	c.add("n99")
	c.add(all...)
	if first := c.pop(nodesPerUpdate); !slices.Contains(first, "n99") {
		t.Errorf("the first update has %v", first)
	}
	if rest := c.pop(len(all)); len(rest) != len(all)-nodesPerUpdate {
		t.Errorf("%d nodes are left", len(rest))
	}
}

func TestChangeThatRepeatsStarvesNoNode(t *testing.T) {
	var c changes
	waiting := sets.New[string]()
	for i := range 3 * nodesPerUpdate {
		waiting.Insert(fmt.Sprint("n", i))
	}
	all := sets.List(waiting)
	for range 6 {
		c.add(all...)
		for i := range nodesPerUpdate {
			c.add(fmt.Sprint("busy", i))
		}
		waiting.Delete(c.pop(nodesPerUpdate)...)
	}
	if len(waiting) > 0 {
		t.Errorf("%d nodes have had no forecast", len(waiting))
	}
}

func TestPodWithoutAClaimOutdatesItsNodeIfItCanKeepOthers(t *testing.T) {
	for name, c := range map[string]struct {
		meta metav1.ObjectMeta
		want int64
	}{
		"an ordinary pod":       {metav1.ObjectMeta{}, 0},
		"a pod that opts out":   {metav1.ObjectMeta{Labels: map[string]string{volume.ScopeKey: "disabled"}}, 1},
		"a pod that a pod owns": {metav1.ObjectMeta{OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: "db-0", Controller: new(true)}}}, 1},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			forecasts := f.startLarge()
			c.meta.Namespace, c.meta.Name = namespace, "other"
			f.api.Add(&v1.Pod{ObjectMeta: c.meta, Spec: v1.PodSpec{NodeName: "n0"}})
			if advance(minUpdateInterval); forecasts.Load() != c.want {
				t.Errorf("%d forecasts of n0, want %d", forecasts.Load(), c.want)
			}
		})
	}
}

func TestChangeOfAllNodesBringsTheNextSurveyForward(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		for i := range 3 * nodesPerUpdate {
			f.addNode(fmt.Sprint("m", i))
		}
		f.startLarge()
		changed := time.Now()
		fakeapi.Edit(f.api, "", driver, func(d *storagev1.CSIDriver) {
			metav1.SetMetaDataAnnotation(&d.ObjectMeta, volume.AnnotationPaused, "upgrade")
		})
		if advance(minUpdateInterval); f.surveyor.last.Load().at.Before(changed) {
			t.Error("there was no new survey")
		}
	})
}

// breakerOf replaces the state of failover's circuit breaker.
type breakerOf struct {
	Failover
	state *atomic.Pointer[string]
}

func (b breakerOf) Plan() plan.Plan {
	return plan.Plan{Breaker: status.Breaker{State: *b.state.Load()}}
}

func TestBreakerThatClosesOutdatesAllForecasts(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		var state atomic.Pointer[string]
		state.Store(new("open"))
		f.wrap = func(decider Failover) Failover { return breakerOf{decider, &state} }
		forecasts := f.startLarge()
		state.Store(new("closed"))
		if advance(minUpdateInterval); forecasts.Load() != 1 {
			t.Errorf("%d forecasts of n0", forecasts.Load())
		}
	})
}
