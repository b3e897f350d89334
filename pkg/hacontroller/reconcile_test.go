package hacontroller

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMoveOffAFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.stop()
		s.wrote(
			"patch nodes n1",
			"patch volumeattachments va-a-n1",
			"patch nodes n1", // a reboot or the user must show now that it is clean
			"fence va-a-n1",
			"patch pods/status p",
			"delete pods p uid-p",
			"delete volumeattachments va-a-n1 uid-va-a-n1",
		)
		want := []string{"held", "recorded", "fenced", "pod-deleted", "pods-gone", "va-deleted", "done"}
		if diff := cmp.Diff(want, s.steps); diff != "" {
			t.Errorf("steps (-want +got):\n%s", diff)
		}
		node := s.node()
		if !hold.Of(node, driver).CoversAsFenced([]string{"a"}) || node.Spec.Taints[0].Key != "foreign" {
			t.Errorf("node is not held as it should be: %+v", node)
		}
		s.wantEvents(1, "ForceDeleted p ", "ForceDetached va-a-n1 ", "FailoverHold n1 ", "FailoverDone n1 ")
	})
}

func TestMoveOffAMissingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, nil, []string{"a"}, aPod("p", "a"))
		s.failover()
		s.stop()
		s.exists("p", false)
		s.exists("va-a-n1", false)
	})
}

// The end is reported even if another client deletes the pod that a budget protected.
func TestOperationIsDoneHoweverThePodGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.budgets["p"] = budgetError()
		s.failover()
		advance(2 * time.Minute) // past the deadline
		s.remove(podsGVR, "ns", "p")
		s.targets.withdraw("a")
		synctest.Wait()
		s.remove(vasGVR, "", "va-a-n1")
		advance(time.Minute)
		s.stop()
		s.wantEvents(1, "FailoverEnded p ", "FailoverDone n1 ")
	})
}

func TestOperationEvictsOnAReadyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		grace := int64(300)
		pod := aPod("p", "a")
		pod.Spec.TerminationGracePeriodSeconds = &grace
		s := newFixture(t, aNode(true), []string{"a"}, pod)
		s.failover()
		s.wrote("patch nodes n1", "evict p uid-p grace=30")
		advance(20 * time.Second)
		s.remove(podsGVR, "ns", "p") // the kubelet is done
		synctest.Wait()
		s.targets.withdraw("a") // nothing is left to move
		s.remove(vasGVR, "", "va-a-n1")
		synctest.Wait()
		advance(time.Hour)
		s.stop()
		s.wrote("patch nodes n1", "evict p uid-p grace=30")
		if diff := cmp.Diff([]string{"held", "asked", "pods-gone", "done"}, s.steps); diff != "" {
			t.Errorf("steps (-want +got):\n%s", diff)
		}
		s.wantEvents(1, "FailoverDone n1")
		s.wantEvents(0, "Force")
	})
}

func TestOperationFencesWhatDidNotStopInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, use), []string{"a"}, aPod("p", "a"))
		s.failover()
		advance(59 * time.Second)
		s.wrote("patch nodes n1", "evict p uid-p grace=30")
		advance(2 * time.Second)
		s.stop()
		s.wrote(
			"patch nodes n1", "evict p uid-p grace=30",
			"patch volumeattachments va-a-n1",
			"patch nodes n1", // a reboot or the user must show now that it is clean
			"fence va-a-n1",
			"patch pods/status p", "delete pods p uid-p",
			"delete volumeattachments va-a-n1 uid-va-a-n1",
		)
		if !hold.Of(s.node(), driver).CoversAsFenced([]string{"a"}) {
			t.Error("the fenced volume is not held as one")
		}
	})
}

func TestNodeFailsDuringEviction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.failover()
		advance(10 * time.Second)
		s.editNode(func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionUnknown })
		synctest.Wait()
		s.stop()
		s.exists("p", false)
		s.exists("va-a-n1", false)
	})
}

func TestOperationNeverOverridesABudgetOnAReadyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.budgets["p"] = budgetError()
		s.failover()
		advance(25 * time.Minute)
		s.wantWrites(0, "patch volumeattachments", "fence", "delete")
		s.wantEvents(1, "FailoverEnded p ")
		s.allow("p")
		advance(evictRetryMax)
		s.wantWrites(1, "evict p")
	})
}

func TestDeniedEvictionEndsWhenNotWantedAnyMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.budgets["p"] = budgetError()
		s.failover()
		advance(61 * time.Second)
		s.targets.withdraw("a")
		s.allow("p")
		advance(time.Hour)
		s.stop()
		s.wantWrites(0, "evict", "delete")
	})
}

func TestOperationWithoutAFence(t *testing.T) {
	for name, tc := range map[string]struct {
		ready  bool
		event  string
		writes []string
	}{
		"failed node": {false, "FailoverRefused p ", nil},
		"ready node":  {true, "FailoverEnded p ", []string{"patch nodes n1", "evict p uid-p grace=30"}},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(tc.ready), []string{"a"}, aPod("p", "a"))
			s.start()
			s.signal("a")
			advance(25 * time.Minute)
			s.stop()
			s.wrote(tc.writes...)
			s.wantEvents(1, tc.event)
		})
	}
}

func TestOperationVetoes(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*v1.Pod)
		want   string
	}{
		"ownerless": {func(p *v1.Pod) { p.OwnerReferences = nil }, sentence(ReasonOwnerless)},
		"daemonset": {func(p *v1.Pod) {
			p.OwnerReferences = []metav1.OwnerReference{{Kind: "DaemonSet", Name: "d", Controller: new(true)}}
		}, sentence(ReasonDaemonSet)},
		"mirror":    {func(p *v1.Pod) { p.Annotations = map[string]string{v1.MirrorPodAnnotationKey: "x"} }, sentence(ReasonMirrorPod)},
		"opted out": {func(p *v1.Pod) { p.Annotations = map[string]string{volume.ScopeKey: "disabled"} }, sentence(move.OptedOut)},
		"no volume": {func(p *v1.Pod) { p.Spec.Volumes = nil }, "the pod does not use a volume that is to be moved"},
	} {
		runCase(t, name, func(t *testing.T) {
			bad := aPod("q", "a")
			tc.change(bad)
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"), bad)
			s.failover()
			advance(25 * time.Minute)
			s.stop()
			s.wrote()
			s.wantEvents(1, "FailoverRefused q Not moved off a failing volume: "+tc.want)
		})
	}
}

func TestAllowedOwnerlessPodIsMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := aPod("p", "a")
		pod.OwnerReferences = nil
		pod.Annotations = map[string]string{volume.AnnotationAllowOwnerless: "true"}
		s := newFixture(t, aNode(false), []string{"a"}, pod)
		s.failover()
		s.stop()
		s.exists("p", false)
	})
}

func TestOperationRefusesAPodThatTheDecisionDidNotKnow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.client.Add(aPod("late", "a"))
		s.failover()
		s.wrote()
		s.wantEvents(1, "FailoverRefused late ")
		s.targets.set(targetsOf([]string{"a"}, "uid-p", "uid-late").byPV)
		advance(DefaultReconcileInterval)
		s.stop()
		s.exists("late", false)
		s.exists("p", false)
	})
}

func TestDoneIsReportedAfterTheDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) { va.Finalizers = []string{"external-attacher/d"} })
		s.failover()
		advance(time.Minute)
		s.wantEvents(0, "FailoverDone")
		s.wantWrites(1, "delete volumeattachments")
		s.remove(vasGVR, "", "va-a-n1")
		synctest.Wait()
		s.stop()
		s.wantEvents(1, "FailoverDone n1")
	})
}

func TestFollowerWritesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		var el elector
		s.failover(WithLeaderElector(&el))
		advance(time.Hour)
		s.wrote()
		el.Store(true)
		advance(DefaultReconcileInterval)
		s.stop()
		s.exists("va-a-n1", false)
	})
}

func TestOperationStopsWhenTheLeaseIsLostBetweenSteps(t *testing.T) {
	for _, c := range []struct {
		last string
		nth  int32 // time of it
	}{
		{"patch nodes", 1},
		{"patch volumeattachments", 1},
		{"patch nodes", 2}, // the hold lists the volume as fenced
		{"fence", 1},
		{"patch pods/status", 1},
		{"delete pods", 1},
	} {
		runCase(t, fmt.Sprint(c.last, " ", c.nth), func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			var el elector
			el.Store(true)
			var seen atomic.Int32
			s.after = func(line string) error {
				if strings.HasPrefix(line, c.last) && seen.Add(1) == c.nth {
					el.Store(false)
				}
				return nil
			}
			s.failover(WithLeaderElector(&el))
			advance(time.Hour)
			log := s.log()
			if len(log) == 0 || !strings.HasPrefix(log[len(log)-1], c.last) || seen.Load() != c.nth {
				t.Errorf("wrote %q, want %q to be the last, for the %d. time", log, c.last, c.nth)
			}
			s.after = nil
			el.Store(true)
			advance(time.Minute)
			s.stop()
			s.exists("va-a-n1", false)
		})
	}
}

func TestOperationManyPodsAndNodesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pvs []string
		var pods []*v1.Pod
		for i := range 50 {
			pvs = append(pvs, fmt.Sprintf("v%02d", i))
			pods = append(pods, aPod(fmt.Sprintf("p%02d", i), pvs[i]))
		}
		s := newFixture(t, aNode(true), pvs, pods...)
		for i, pv := range pvs { // each its own closure
			closure := *targetsOf([]string{pv}, pods[i].UID)
			s.targets.byPV[pv] = closure.byPV[pv]
		}
		s.start(WithFencer(s.fencer))
		for _, pv := range pvs {
			s.signal(pv)
		}
		s.wantWrites(50, "evict")
		advance(61 * time.Second)
		s.stop()
		s.wantWrites(50, "delete volumeattachments", "delete pods")
	})
}
