package hacontroller

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func ours(node *v1.Node) (taint, annotation bool) {
	_, annotation = node.Annotations[volume.HoldKey(driver)]
	for _, t := range node.Spec.Taints {
		taint = taint || t.Key == volume.HoldKey(driver)
	}
	return taint, annotation
}

func (s *fixture) held(want bool) {
	s.t.Helper()
	if taint, annotation := ours(s.node()); taint != want || annotation != want {
		s.t.Errorf("taint %v, annotation %v, want %v; %+v", taint, annotation, want, s.node().Annotations)
	}
	if foreign := s.node().Spec.Taints[0]; foreign.Key != "foreign" || foreign.Value != "x" {
		s.t.Errorf("the foreign taint is %+v", foreign)
	}
}

func use(n *v1.Node)        { n.Status.VolumesInUse = []v1.UniqueVolumeName{volume.UniqueName(driver, "h-a")} }
func unuse(n *v1.Node)      { n.Status.VolumesInUse = nil }
func setUnknown(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionUnknown }
func setReady(n *v1.Node)   { n.Status.Conditions[0].Status = v1.ConditionTrue }

// A kubelet that was restarted reports no volume in use that volumesAttached does not
// list, though its old mounts are still there. Only a reboot shows that they are not.
func TestEmptyVolumesInUseReleasesNoFencedVolume_A1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.exists("va-a-n1", false)
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.editNode(func(n *v1.Node) { setReady(n); unuse(n) })
		advance(time.Hour)
		s.held(true)
		if !hold.Of(s.node(), driver).CoversAsFenced([]string{"a"}) || s.fencer.lifted() != 0 {
			t.Error("the node counts as clean")
		}
		s.healthy.Store(false)
		s.editNode(func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-2" })
		synctest.Wait()
		s.held(true)
		if hold.Of(s.node(), driver).CoversAsFenced([]string{"a"}) || s.fencer.lifted() != 0 {
			t.Error("the reboot is not kept on the node, or it was unfenced before the volume has recovered")
		}
		s.healthy.Store(true)
		advance(DefaultReconcileInterval)
		s.held(false)
		before := len(s.log())
		advance(time.Hour)
		s.stop()
		if len(s.log()) != before || s.fencer.lifted() != 1 || s.eventCount("FailoverHoldReleased n1") != 1 {
			t.Errorf("writes %q, unfenced %q, events %q", s.log(), s.fencer.unfenced, s.events)
		}
	})
}

// The node comes back while the storage does not answer the fence yet, and mounts the
// volume again: that reboot proves nothing about what is fenced after it.
func TestRebootBeforeTheFenceReleasesNothing_A1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
		s.fencer.failures = 5
		s.failover()
		s.editNode(func(n *v1.Node) { setReady(n); n.Status.NodeInfo.BootID = "boot-2" })
		advance(time.Minute)
		s.exists("va-a-n1", false)
		s.targets.withdraw("a")
		s.healthy.Store(true)
		advance(time.Hour)
		s.held(true)
		s.wantEvents(0, "FailoverRefused n1 ")
		s.editNode(func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-3" })
		synctest.Wait()
		s.stop()
		s.held(false)
	})
}

// A node that was NotReady for a moment and was never fenced needs no reboot.
func TestHoldOfANodeThatWasNotFencedInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
		s.failWrites("patch volumeattachments", errors.New("the API server is busy"))
		s.failover()
		s.held(true)
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.editNode(setReady)
		advance(time.Minute)
		s.stop()
		s.held(false)
	})
}

func TestHoldComesOffByAnnotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
		var el elector
		el.Store(true)
		s.failover(WithLeaderElector(&el))
		s.healthy.Store(true)
		el.Store(false)
		s.editNode(func(n *v1.Node) {
			setReady(n)
			n.Annotations[volume.AnnotationUnfence] = "I unmounted it"
		})
		advance(time.Minute)
		s.held(true) // a follower does not act on it
		el.Store(true)
		s.editNode(func(n *v1.Node) { n.Labels = map[string]string{"x": "y"} })
		synctest.Wait()
		s.stop()
		s.held(false)
		if _, left := s.node().Annotations[volume.AnnotationUnfence]; left {
			t.Error("the annotation is still there")
		}
		s.wantEvents(1, "UnfenceAccepted n1 ")
	})
}

func TestUnfenceAnnotationWithoutAHoldIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, func(n *v1.Node) { n.Annotations = map[string]string{volume.AnnotationUnfence: "x"} }), []string{"a"})
		s.start(WithFencer(s.fencer))
		advance(time.Minute)
		s.stop()
		s.wrote("patch nodes n1")
		if len(s.node().Annotations) != 0 || len(s.node().Spec.Taints) != 1 {
			t.Errorf("node %+v", s.node())
		}
	})
}

// A pod that tolerates every taint comes back to the held node and uses the volume
// there: the hold does not last as long as the pod.
func TestHealthyVolumeInUseIsReleased_B3(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, use), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.remove(podsGVR, "ns", "p")
		advance(time.Minute)
		s.targets.withdraw("a")
		s.remove(vasGVR, "", "va-a-n1")
		advance(time.Minute)
		s.held(true) // it still fails
		s.healthy.Store(true)
		advance(DefaultReconcileInterval)
		s.stop()
		s.held(false)
	})
}

// The annotation releases a volume that was not fenced, too, also while the path is
// still suspected.
func TestUnfenceReleasesWhatWasNotFenced_C4(t *testing.T) {
	for name, change := range map[string]func(*v1.Node){
		"ready":       func(*v1.Node) {},
		"not ready":   func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionUnknown },
		"unreadable":  func(n *v1.Node) { n.Annotations[volume.HoldKey(driver)] = "?" },
		"taint alone": func(n *v1.Node) { delete(n.Annotations, volume.HoldKey(driver)) },
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(true, use), []string{"a"}, aPod("p", "a"))
			s.failover()
			s.remove(podsGVR, "ns", "p")
			s.targets.withdraw("a")
			s.remove(vasGVR, "", "va-a-n1")
			advance(time.Minute)
			s.held(true)
			s.editNode(func(n *v1.Node) {
				change(n)
				n.Annotations[volume.AnnotationUnfence] = "the cable is in again"
			})
			advance(DefaultReconcileInterval)
			s.stop()
			s.held(false)
			if len(s.node().Annotations) != 0 || s.eventCount("UnfenceAccepted n1 ") != 1 {
				t.Errorf("annotations %v, events %q", s.node().Annotations, s.events)
			}
		})
	}
}

// During a move the annotation is delayed, with an event. It does not release a volume that is fenced
// after it was set.
func TestUnfenceDuringAMove_C4(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, use), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.editNode(func(n *v1.Node) { n.Annotations[volume.AnnotationUnfence] = "all is well" })
		advance(30 * time.Second)
		s.held(true)
		s.wantEvents(1, "UnfenceDelayed n1 ")
		s.wantEvents(0, "UnfenceAccepted")
		advance(time.Minute) // the pod has not stopped, and is fenced
		s.stop()
		s.exists("va-a-n1", false)
		s.held(true)
		if s.node().Annotations[volume.AnnotationUnfence] != "" || s.eventCount("UnfenceOutdated n1 ") != 1 || s.eventCount("UnfenceAccepted") != 0 {
			t.Errorf("annotations %v, events %q", s.node().Annotations, s.events)
		}
	})
}

func TestNewLeaderReleasesTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
		s.failover()
		s.stop()
		s.held(true)
		s.start(WithFencer(s.fencer))
		s.healthy.Store(true)
		s.editNode(func(n *v1.Node) { setReady(n); n.Status.NodeInfo.BootID = "boot-2" })
		synctest.Wait()
		s.stop()
		s.held(false)
	})
}

func TestHoldOfADeletedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
		s.failover()
		before := len(s.log())
		s.remove(nodesGVR, "", node1)
		advance(time.Hour)
		s.stop()
		if len(s.log()) != before {
			t.Errorf("wrote %q", s.log()[before:])
		}
	})
}

func TestHoldUnreadableIsShownAndKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, func(n *v1.Node) {
			n.Annotations = map[string]string{volume.HoldKey(driver): "?"}
		}), []string{"a"}, aPod("p", "a"))
		s.failover()
		advance(25 * time.Minute)
		s.stop()
		s.wrote()
		s.wantEvents(1, "FailoverRefused n1 ")
	})
}

func TestHoldConflictIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.client.PrependReactor("patch", "nodes", raceOnce(func() {
			s.editNode(func(n *v1.Node) {
				n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: "late", Effect: v1.TaintEffectNoSchedule})
			})
		}))
		s.failover()
		advance(time.Second)
		s.stop()
		s.exists("va-a-n1", false)
		s.held(true)
		if len(s.node().Spec.Taints) != 3 {
			t.Errorf("taints %v", s.node().Spec.Taints)
		}
	})
}

// busyNode changes the Node just before its first patch, as a kubelet does when many volumes leave.
func (s *fixture) busyNode(edit func(*v1.Node)) {
	s.client.PrependReactor("patch", "nodes", raceOnce(func() { s.editNode(edit) }))
}

// requests lists the requests of the hold and eviction steps, in order.
func (s *fixture) requests() (all []string) {
	for _, a := range s.client.Actions() {
		switch what := strings.TrimSuffix(a.GetVerb()+" "+a.GetResource().Resource+"/"+a.GetSubresource(), "/"); what {
		case "get nodes", "patch nodes", "create pods/eviction":
			all = append(all, what)
		}
	}
	return all
}

// begins checks the requests up to the first eviction. The eviction has its own goroutine, so the next
// reconcile's read may overtake it.
func (s *fixture) begins(want ...string) {
	s.t.Helper()
	const eviction = "create pods/eviction"
	all := s.requests()
	i := slices.Index(all, eviction)
	if i > 0 && all[i-1] == "get nodes" {
		all = slices.Delete(all, i-1, i)
		i--
	}
	if got := all[:i+1]; !slices.Equal(got, want) {
		s.t.Errorf("requests %q, want %q first", all, want)
	}
}

func TestHoldOfABusyNodeTakesOneTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.busyNode(func(n *v1.Node) { n.Status.VolumesInUse = []v1.UniqueVolumeName{"x"} })
		s.failover()
		s.stop()
		s.begins("get nodes", "patch nodes", "create pods/eviction")
		s.held(true)
	})
}

// A concurrent taint is kept, and no pod is evicted before the hold is set.
func TestHoldMeetsAnotherTaint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), []string{"a"}, aPod("p", "a"))
		s.busyNode(func(n *v1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: "theirs", Effect: v1.TaintEffectNoSchedule})
		})
		s.failover()
		advance(time.Second)
		s.stop()
		s.begins("get nodes", "patch nodes", "get nodes", "patch nodes", "create pods/eviction")
		s.held(true)
		node, err := s.client.CoreV1().Nodes().Get(t.Context(), node1, metav1.GetOptions{})
		if err != nil || !slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == "theirs" }) {
			t.Errorf("their taint is lost: %v, %v", node.Spec.Taints, err)
		}
	})
}

// A validation error must be reported, not retried as a conflict.
func TestOnlyATestThatFailsIsAConflict(t *testing.T) {
	refused := apierrors.NewGenericServerResponse(http.StatusUnprocessableEntity, "", schema.GroupResource{}, "", "test failed", 0, false)
	if !testFailed(refused) {
		t.Errorf("%v is taken for a refusal", refused)
	}
	for _, err := range []error{
		nil,
		errors.New("x"),
		apierrors.NewInvalid(schema.GroupKind{Kind: "Node"}, node1, field.ErrorList{field.TooLong(field.NewPath("metadata", "annotations"), "", 1)}),
		apierrors.NewConflict(v1.Resource("nodes"), node1, errors.New("x")),
		webhookError(http.StatusUnprocessableEntity),
		&apierrors.StatusError{ErrStatus: metav1.Status{
			Code: http.StatusUnprocessableEntity, Reason: metav1.StatusReasonInvalid, Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{}}},
			Message: `nodes "n1" is forbidden: ValidatingAdmissionPolicy 'taints' with binding 'taints' denied request: no new taints`,
		}},
	} {
		if testFailed(err) {
			t.Errorf("%v is taken for a failed test", err)
		}
	}
}

// The hold goes with the Node object, and the mounts of the machine do not. If it registers
// anew it is held again, unless it was rebooted.
func TestRecreatedNodeIsHeldAgain(t *testing.T) {
	for boot, want := range map[string]bool{"boot-1": true, "boot-2": false} {
		runCase(t, boot, func(t *testing.T) {
			s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
			s.failover()
			s.exists("va-a-n1", false)
			s.targets.withdraw("a")
			s.remove(nodesGVR, "", node1)
			advance(time.Minute)
			s.client.Add(aNode(true, func(n *v1.Node) { n.UID, n.Status.NodeInfo.BootID = "node-1-again", boot }))
			advance(time.Minute)
			s.stop()
			s.held(want)
			if hold.Of(s.node(), driver).CoversAsFenced([]string{"a"}) != want {
				t.Errorf("the annotations are %v", s.node().Annotations)
			}
		})
	}
}

// A migrated in-tree volume has a handle too, so its node stays held after a fence.
func TestHoldOfAFencedMigratedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ebs = "ebs.csi.aws.com"
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		fakeapi.Edit(s.client, "", "a", func(pv *v1.PersistentVolume) {
			pv.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{
				AWSElasticBlockStore: &v1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-0123456789abcdef0"},
			}
		})
		fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) { va.Spec.Attacher = ebs })
		s.failover(WithAttacherName(ebs))
		s.exists("va-a-n1", false)
		s.editNode(func(n *v1.Node) {
			record := n.Annotations[volume.HoldKey(ebs)]
			if !strings.Contains(record, "vol-0123456789abcdef0") {
				t.Errorf("the hold does not name the volume: %s", record)
			}
			// As an older version writes it.
			n.Annotations[volume.HoldKey(ebs)] = strings.Replace(record, "vol-0123456789abcdef0", "", 1)
		})
		s.targets.withdraw("a")
		s.healthy.Store(true)
		s.editNode(setReady)
		advance(time.Hour)
		s.stop()
		h := hold.Of(s.node(), ebs)
		rec, err := h.Record, h.Err
		if err != nil || len(rec.Volumes) != 1 || !rec.Volumes[0].Fenced {
			t.Errorf("the node is held for %+v (%v), and nothing has shown that it is clean; annotation %q",
				rec.Volumes, err, s.node().Annotations[volume.HoldKey(ebs)])
		}
	})
}

func TestUnfenceAnnotationThatMeansNoIsRefused(t *testing.T) {
	for _, value := range []string{"false", "False", " no ", "0", "OFF", "disabled", " ", ""} {
		runCase(t, value, func(t *testing.T) {
			s := newFixture(t, aNode(false, use), []string{"a"}, aPod("p", "a"))
			s.failover()
			s.targets.withdraw("a")
			s.editNode(func(n *v1.Node) { n.Annotations[volume.AnnotationUnfence] = value })
			advance(time.Minute)
			s.held(true)
			s.wantEvents(1, "UnfenceRefused n1")
			if _, left := s.node().Annotations[volume.AnnotationUnfence]; left || s.fencer.lifted() > 0 {
				t.Errorf("unfenced %d times, annotations %v", s.fencer.lifted(), s.node().Annotations)
			}
		})
	}
}
