package hacontroller

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const otherDriver = "other.example.com"

var allDrivers = WithDrivers(volume.ClusterDrivers(nil, nil))

func switchedOff(n *v1.Node) {
	n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Value: volume.PowerTaintValue("boot-1"), Effect: v1.TaintEffectNoExecute})
}

// addMixedPod adds a closure whose pod writes to the attached volume pv, and to one of another driver without
// attachments, which has the same handle.
func (s *fixture) addMixedPod(name, pv string) {
	share := "share-" + pv
	pod, objects := aPod(name, pv, share), aVolume(share)[:2]
	pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: pv}, {Name: share}}}}
	objects[0].(*v1.PersistentVolume).Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: otherDriver, VolumeHandle: "h-" + pv}
	s.client.Add(append(append([]runtime.Object{pod}, objects...), aVolume(pv)...)...)
	closure := append(targetsOf([]string{pv}, pod.UID).byPV[pv], volume.Target{PV: share, Node: node1, PodUIDs: []types.UID{pod.UID}})
	s.targets.set(map[string][]volume.Target{pv: closure, share: closure})
}

// abandonAfterRecord lets ha-sidecar cluster record and hold these moves, and ends it before a pod is deleted.
func (s *fixture) abandonAfterRecord(pvs ...string) {
	s.failWrites("delete pods", errors.New("the API server is busy"))
	s.start(allDrivers)
	for _, pv := range pvs {
		s.signal(pv)
	}
	advance(time.Minute)
	s.stop()
	s.before = nil
	s.wantWrites(len(pvs), "patch volumeattachments")
	for _, pv := range pvs {
		s.targets.withdraw(pv)
		s.targets.withdraw("share-" + pv)
	}
}

func TestPodWithVolumesOfTwoDriversIsEvictedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true), nil)
		s.addMixedPod("p", "a")
		s.start(allDrivers)
		s.signal("a")
		s.signal("share-a")
		s.remove(podsGVR, "ns", "p")
		advance(time.Second)
		s.remove(vasGVR, "", "va-a-n1")
		advance(time.Minute)
		s.wrote("patch nodes n1", "evict p uid-p grace=30")
		s.wantEvents(1, "FailoverDone n1 ")
		h := hold.Of(s.node(), volume.ClusterName)
		rec, err := h.Record, h.Err
		if err != nil || len(rec.Volumes) != 2 || rec.Volumes[0].Handle != driver+"^h-a" || rec.Volumes[1].Handle != otherDriver+"^h-a" {
			t.Errorf("the hold is %+v, %v", rec, err)
		}
	})
}

func TestPodWithVolumesOfTwoDriversIsForcedOnceOffAMachineThatIsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, reports("h-a"), use), nil)
		s.addMixedPod("p", "a")
		s.start(allDrivers)
		s.signal("a")
		s.signal("share-a")
		advance(10 * time.Minute)
		s.wrote()
		s.editNode(switchedOff)
		advance(time.Minute)
		s.wantWrites(1, "delete pods p", "delete volumeattachments va-a-n1")
		s.wantInUse()
		s.editNode(reports())
		advance(time.Minute)
		s.wantEvents(1, "ForceDeleted p ", "FailoverDone n1 ")
	})
}

func TestPowerTaintOfAnEarlierBootForcesNoPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, switchedOff, func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-2" }), []string{"a"}, aPod("p", "a"))
		s.start(allDrivers)
		s.signal("a")
		advance(10 * time.Minute)
		s.wrote()
	})
}

func TestNextLeaderResumesEachClosureWithAnUnattachedVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, switchedOff), nil)
		s.addMixedPod("p", "a")
		s.addMixedPod("q", "b")
		s.abandonAfterRecord("a", "b")
		s.failWrites("delete volumeattachments", errors.New("the API server is busy"))
		s.start(allDrivers)
		advance(time.Minute)
		s.wantWrites(1, "delete pods p", "delete pods q")
	})
}

func TestRecordIsLeftToTheSidecarOfItsDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, switchedOff, reports("h-a"), use), []string{"a"}, aPod("p", "a"))
		s.abandonAfterRecord("a")
		writes, events := s.writeCount(""), s.eventCount("")
		var gone atomic.Bool
		s.start(WithDrivers(volume.ClusterDrivers(nil, func(name string) bool { return name == driver && !gone.Load() })))
		advance(10 * time.Minute)
		s.wantWrites(writes, "")
		s.wantEvents(events, "")
		gone.Store(true)
		advance(DefaultReconcileInterval)
		s.exists("p", false)
		s.exists("va-a-n1", false)
	})
}

func TestSidecarThatResumesARecordOfClusterFencesNoOtherDriver(t *testing.T) {
	for name, attaches := range map[string]bool{"which attaches": true, "which does not attach": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFixture(t, aNode(false, switchedOff), nil)
				s.addMixedPod("p", "a")
				recorded := []string{"a"}
				if attaches {
					va := anAttachment("share-a", node1)
					va.Spec.Attacher = otherDriver
					s.client.Add(va)
					recorded = append(recorded, "share-a")
					s.targets.set(targetsOf(recorded, aPod("p").UID).byPV)
				}
				s.abandonAfterRecord(recorded...)
				s.editNode(func(n *v1.Node) { n.Status.NodeInfo.BootID = "boot-2" })
				s.start(WithFencer(s.fencer))
				advance(10 * time.Minute)
				s.wantWrites(0, "delete")
				s.wantMessage("FailoverRefused p ", sentence(ReasonUnsafeVolume))
			})
		})
	}
}
