package hacontroller

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const attacherFinalizer = "external-attacher/d-example-com"

// detachFixture has pod p on a failed node, and the real detach fence. The test is the attacher.
type detachFixture struct {
	*fixture
	undeclared, noPolicy atomic.Bool
}

func newDetachFixture(t *testing.T, pvs ...string) *detachFixture {
	s := &detachFixture{fixture: newFixture(t, aNode(false, reports("h-a"), use), pvs, aPod("p", pvs...))}
	for _, pv := range pvs {
		s.editAttachment(pv, func(va *storagev1.VolumeAttachment) {
			va.Finalizers, va.Status.Attached = []string{attacherFinalizer}, true
		})
	}
	s.client.PrependReactor("patch", "volumeattachments", func(a clienttesting.Action) (bool, runtime.Object, error) {
		isProbe := len(a.(clienttesting.PatchActionImpl).PatchOptions.DryRun) > 0
		if s.noPolicy.Load() {
			return isProbe, &storagev1.VolumeAttachment{}, nil
		}
		return isProbe, nil, errors.New(detachfence.DenialMarker)
	})
	factory := fakeapi.NewInformers(s.client)
	fencer, err := detachfence.New(detachfence.Config{Client: s.client, Informers: factory})
	if err != nil {
		t.Fatal(err)
	}
	factory.Start(t.Context().Done())
	t.Cleanup(factory.Shutdown)
	s.opts = append(s.opts, allDrivers, WithOfferedFence(volume.FenceOffer{
		Name: "detach", Scope: volume.ScopeVolume, Accepts: detachfence.Accepts, Acknowledged: detachfence.Acknowledged,
		Covers: func(*v1.PersistentVolume) bool { return !s.undeclared.Load() },
	}, fencer))
	return s
}

func (s *detachFixture) editAttachment(pv string, edit func(*storagev1.VolumeAttachment)) {
	fakeapi.Edit(s.client, "", "va-"+pv+"-n1", edit)
}

func (s *detachFixture) attachmentOfA() *storagev1.VolumeAttachment {
	return fakeapi.Get[storagev1.VolumeAttachment](s.client, "", "va-a-n1")
}

func (s *detachFixture) begin() {
	s.start()
	s.signal("a")
	advance(time.Second)
}

func (s *detachFixture) acknowledge(pvs ...string) {
	for _, pv := range pvs {
		s.editAttachment(pv, func(va *storagev1.VolumeAttachment) {
			va.Finalizers, va.Status = slices.Clone(va.Finalizers[1:]), storagev1.VolumeAttachmentStatus{}
		})
	}
	advance(time.Second)
}

func TestDetachGoesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDetachFixture(t, "a")
		s.begin()
		advance(10 * time.Minute)
		begun := []string{"patch nodes n1", "patch volumeattachments va-a-n1", "patch nodes n1", "delete volumeattachments va-a-n1 uid-va-a-n1"}
		s.wrote(begun...)
		s.acknowledge("a")
		s.wrote(append(begun, "patch pods/status p", "delete pods p uid-p", "patch volumeattachments va-a-n1", "patch nodes n1")...)
		s.wantInUse()
	})
}

func TestDetachDoesNotBeginOnAnUnfitAttachment(t *testing.T) {
	for name, edit := range map[string]func(*storagev1.VolumeAttachment){
		"no finalizer": func(va *storagev1.VolumeAttachment) { va.Finalizers = nil },
		"deleted":      func(va *storagev1.VolumeAttachment) { va.DeletionTimestamp = new(metav1.Now()) },
	} {
		runCase(t, name, func(t *testing.T) {
			s := newDetachFixture(t, "a", "b")
			s.editAttachment("b", edit)
			s.begin()
			s.wrote()
		})
	}
}

func TestDetachThatHasBegunIsFinished(t *testing.T) {
	for name, change := range map[string]func(*detachFixture){
		"node returns": func(s *detachFixture) {
			s.editNode(func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionTrue })
		},
		"Node deleted":          func(s *detachFixture) { s.remove(nodesGVR, "", node1) },
		"declaration withdrawn": func(s *detachFixture) { s.undeclared.Store(true) },
		"sidecar installed": func(s *detachFixture) {
			s.opts = append(s.opts, WithDrivers(volume.ClusterDrivers(nil, func(string) bool { return true })))
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newDetachFixture(t, "a")
			s.begin()
			s.stop()
			s.targets.withdraw("a")
			change(s)
			s.start()
			advance(5 * time.Minute)
			s.exists("p", true)
			s.acknowledge("a")
			s.exists("p", false)
			s.exists("va-a-n1", false)
		})
	}
}

func TestFailedDetachIsReportedAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDetachFixture(t, "a")
		s.begin()
		s.editAttachment("a", func(va *storagev1.VolumeAttachment) {
			va.Status.DetachError = &storagev1.VolumeError{Message: "locked"}
		})
		advance(2 * time.Second)
		s.wantMessage("FenceFailed p ", "locked")
		if s.exists("p", true); s.attachmentOfA().Annotations[detachfence.AnnotationRetry] == "" {
			t.Error("the attacher is left to its backoff")
		}
	})
}

func TestMachineThatIsOffExcusesTheDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDetachFixture(t, "a")
		s.begin()
		s.editNode(switchedOff)
		advance(time.Minute)
		if s.exists("p", false); !slices.Equal(s.attachmentOfA().Finalizers, []string{attacherFinalizer}) {
			t.Errorf("the finalizers are %v", s.attachmentOfA().Finalizers)
		}
	})
}

func TestVanishedAttachmentKeepsThePodUntilTheMachineIsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDetachFixture(t, "a", "b")
		s.begin()
		s.remove(vasGVR, "", "va-b-n1")
		s.acknowledge("a")
		s.exists("p", true)
		s.wantMessage("FailoverRefused p ", sentence(ReasonProofLost))
		s.editNode(switchedOff)
		advance(time.Minute)
		s.exists("va-a-n1", false)
	})
}

func TestFiftyDetachesRunAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pvs := []string{"a"}
		for i := range 49 {
			pvs = append(pvs, fmt.Sprint("v", i))
		}
		s := newDetachFixture(t, pvs...)
		s.begin()
		s.wantWrites(50, "delete volumeattachments")
		s.acknowledge(pvs[1:]...)
		s.exists("p", true)
		s.acknowledge("a")
		s.exists("p", false)
	})
}

func TestPinStaysForAPodOnTheNodeUntilThePolicyIsInForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newDetachFixture(t, "a", "b")
		s.begin()
		s.noPolicy.Store(true)
		s.client.Add(aPod("tolerant", "a"))
		s.acknowledge("a", "b")
		s.exists("va-b-n1", true)
		advance(time.Minute)
		s.exists("va-b-n1", false)
		s.exists("va-a-n1", true)
		s.noPolicy.Store(false)
		advance(time.Minute)
		s.exists("va-a-n1", false)
	})
}

func TestVolumeWithoutAttachmentIsNotBehindTheFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), nil)
		s.addMixedPod("p", "a")
		s.start(allDrivers, s.offerForAll(volume.ScopeVolume))
		s.signal("a")
		s.wrote()
		s.wantMessage("FailoverRefused p ", sentence(ReasonUnsafeVolume))
	})
}

func (s *fixture) offerForAll(scope volume.FenceScope) Option {
	return WithOfferedFence(volume.FenceOffer{Name: "all", Scope: scope, Covers: func(*v1.PersistentVolume) bool { return true }}, s.fencer)
}

func TestWideFenceHoldsOnlyTheVolumesOfItsDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		foreign := anAttachment("c", node1)
		foreign.Spec.Attacher = otherDriver
		s.client.Add(append(aVolume("b"), foreign)...)
		s.start(allDrivers, s.offerForAll(volume.ScopeDriver))
		s.signal("a")
		if h := hold.Of(s.node(), volume.ClusterName); !h.CoversAsFenced([]string{"a", "b"}) || h.Lists("c") {
			t.Errorf("the hold is %+v", h.Record)
		}
	})
}
