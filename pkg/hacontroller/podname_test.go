package hacontroller

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// fullNode runs a controller for a node with pod p and 80 others. Kubernetes takes 12 s to evict them.
func fullNode(t *testing.T, ready bool, options ...Option) *fixture {
	pod := aPod("p", "a")
	pod.Spec.Tolerations = []v1.Toleration{{Key: v1.TaintNodeUnreachable, Operator: v1.TolerationOpExists, TolerationSeconds: new(int64(300))}}
	s := newFixture(t, aNode(ready), []string{"a"}, pod)
	for i := range 80 {
		s.client.Add(aPod(fmt.Sprint("other-", i)))
	}
	s.start(append(options, WithFencer(s.fencer), WithReconcileInterval(time.Hour))...)
	return s
}

// taintNoExecute adds a taint. Only Kubernetes' own has a time.
func (s *fixture) taintNoExecute(key string) {
	taint := v1.Taint{Key: key, Effect: v1.TaintEffectNoExecute}
	if key == v1.TaintNodeUnreachable {
		taint.TimeAdded = new(metav1.Now())
	}
	s.editNode(func(n *v1.Node) { n.Spec.Taints = append(n.Spec.Taints, taint) })
	synctest.Wait()
}

func (s *fixture) changePod(changes ...func(*v1.Pod)) {
	for _, change := range changes {
		fakeapi.Edit(s.client, "ns", "p", change)
	}
	synctest.Wait()
}

func markedForEviction(p *v1.Pod) {
	p.Status.Conditions = []v1.PodCondition{{Type: v1.DisruptionTarget, Status: v1.ConditionTrue, Reason: "DeletionByTaintManager", LastTransitionTime: metav1.Now()}}
}

func deletedGracefully(p *v1.Pod) {
	p.DeletionTimestamp, p.DeletionGracePeriodSeconds = new(metav1.NewTime(time.Now().Add(30*time.Second))), new(int64(30))
}

func markedByCollector(p *v1.Pod) { p.Status.Phase = v1.PodFailed }

// wantPodFor checks that p stays for a time.
func (s *fixture) wantPodFor(d time.Duration) {
	s.t.Helper()
	advance(d)
	if s.writeCount("delete")+s.writeCount("patch pods")+s.writeCount("evict") > 0 {
		s.t.Fatalf("the name is freed too early: %q", s.log())
	}
}

func TestNameIsKeptUntilKubernetesHasEvictedThePod(t *testing.T) {
	for name, before := range map[string]func(*fixture){
		"out of service":                 func(s *fixture) { s.taintNoExecute(v1.TaintNodeOutOfService) },
		"any other taint":                func(s *fixture) { s.taintNoExecute("example.com/broken") },
		"the toleration is about to end": func(*fixture) { advance(298 * time.Second) },
		"the toleration has ended":       func(*fixture) { advance(305 * time.Second) },
		"the taint was removed again": func(s *fixture) {
			s.taintNoExecute(v1.TaintNodeOutOfService)
			s.editNode(func(n *v1.Node) { n.Spec.Taints = nil })
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := fullNode(t, false)
			s.taintNoExecute(v1.TaintNodeUnreachable)
			before(s)
			s.signal("a")
			s.wantWrites(1, "fence va-a-n1")
			s.wantPodFor(8 * time.Second)
			s.changePod(markedForEviction)
			s.wantPodFor(4 * time.Second)
			s.changePod(deletedGracefully)
			s.exists("p", false)
			s.exists("va-a-n1", false)
		})
	}
}

func TestNameIsKeptForAnEvictionThatLeavesNoTrace(t *testing.T) {
	for name, before := range map[string]func(*fixture){
		"a second taint": func(s *fixture) {
			s.taintNoExecute(v1.TaintNodeOutOfService)
			s.taintNoExecute(v1.TaintNodeUnreachable)
			s.changePod(markedForEviction, deletedGracefully)
		},
		"a new leader finds two taints": func(s *fixture) {
			s.stop()
			s.taintNoExecute(v1.TaintNodeOutOfService)
			s.taintNoExecute(v1.TaintNodeUnreachable)
			s.changePod(markedForEviction, deletedGracefully)
			s.start(WithFencer(s.fencer))
		},
		"evicted long before": func(s *fixture) {
			s.changePod(markedForEviction, deletedGracefully)
			advance(time.Hour)
			s.taintNoExecute(v1.TaintNodeOutOfService)
		},
		"deleted by a user": func(s *fixture) {
			s.taintNoExecute(v1.TaintNodeOutOfService)
			s.changePod(deletedGracefully)
			advance(time.Second)
			s.changePod(markedForEviction)
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := fullNode(t, false)
			before(s)
			s.signal("a")
			s.wantPodFor(15 * time.Second)
			advance(10 * time.Second)
			s.exists("p", false)
		})
	}
}

func TestNameIsKeptOnceTheGarbageCollectorHasMarkedThePod(t *testing.T) {
	for name, mark := range map[string]func(*fixture){
		"before the last read": func(s *fixture) { s.changePod(markedByCollector) },
		"after the last read": func(s *fixture) {
			s.client.PrependReactor("delete", "pods", raceOnce(func() { fakeapi.Edit(s.client, "ns", "p", markedByCollector) }))
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := fullNode(t, false)
			s.taintNoExecute(v1.TaintNodeOutOfService)
			s.changePod(markedForEviction, deletedGracefully)
			mark(s)
			s.signal("a")
			s.wantPodFor(time.Minute)
			advance(30 * time.Second)
			s.exists("p", false)
		})
	}
}

func TestNameIsKeptAgainAfterAnOutageOfTheAPIServer(t *testing.T) {
	for name, c := range map[string]struct {
		before  []func(*v1.Pod)
		keptFor time.Duration
	}{
		"the eviction has not landed":  {nil, time.Minute},
		"the eviction leaves no trace": {[]func(*v1.Pod){deletedGracefully}, 15 * time.Second},
	} {
		runCase(t, name, func(t *testing.T) {
			const outage = 5 * time.Minute
			backAt := time.Now().Add(outage)
			s := fullNode(t, false, WithAPIAvailability(func() time.Duration { return max(time.Since(backAt), 0) }))
			s.changePod(c.before...)
			s.taintNoExecute(v1.TaintNodeOutOfService)
			advance(outage)

			s.signal("a")

			s.wantPodFor(c.keptFor)
			advance(30 * time.Second)
			s.exists("p", false)
		})
	}
}

func TestNameIsFreedIfOnlyTheProbeOfTheAPIServerFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := fullNode(t, false, WithAPIAvailability(func() time.Duration { return 0 }))
		s.taintNoExecute(v1.TaintNodeOutOfService)

		s.signal("a")

		s.wantPodFor(time.Minute)
		advance(30 * time.Second)
		s.exists("p", false)
	})
}

func TestNameIsFreedIfKubernetesNeverEvictsThePod(t *testing.T) {
	for write, ready := range map[string]bool{"delete pods p": false, "evict p": true} {
		runCase(t, write, func(t *testing.T) {
			s := fullNode(t, ready)
			s.taintNoExecute("example.com/broken")
			s.signal("a")
			s.wantPodFor(time.Minute)
			advance(30 * time.Second)
			s.wantWrites(1, write)
		})
	}
}

func TestNameIsFreedAtOnceIfNoSuccessorCanBeHit(t *testing.T) {
	for name, before := range map[string]func(*fixture){
		"the toleration lasts": func(s *fixture) { s.taintNoExecute(v1.TaintNodeUnreachable) },
		"the pod tolerates everything": func(s *fixture) {
			s.changePod(func(p *v1.Pod) { p.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}} })
			s.taintNoExecute(v1.TaintNodeOutOfService)
		},
		"the successor has another name": func(s *fixture) {
			s.changePod(func(p *v1.Pod) { p.OwnerReferences[0].APIVersion, p.OwnerReferences[0].Kind = "apps/v1", "ReplicaSet" })
			s.taintNoExecute(v1.TaintNodeOutOfService)
		},
		"Kubernetes gave up long ago": func(s *fixture) {
			s.taintNoExecute(v1.TaintNodeOutOfService)
			advance(2 * time.Minute)
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := fullNode(t, false)
			before(s)
			s.signal("a")
			s.exists("p", false)
		})
	}
}
