package hacontroller

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/peerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const peerDriver, peerVA = "peer.example.com", "va-b-n1"

// addPeerVolume adds volume b of another driver.
func (s *fixture) addPeerVolume() {
	objects := aVolume("b")
	objects[0].(*v1.PersistentVolume).Spec.CSI.Driver = peerDriver
	objects[2].(*storagev1.VolumeAttachment).Spec.Attacher = peerDriver
	s.client.Add(objects...)
}

// withPeer begins to move pod p, which also writes a volume whose sidecar offers its fence.
func withPeer(t *testing.T, more ...*v1.Pod) *fixture {
	pod := aPod("p", "a", "b")
	pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: pod.Spec.Volumes[1].Name}}}}
	s := newFixture(t, aNode(false), []string{"a"}, append(more, pod)...)
	s.addPeerVolume()
	s.markPeer(peerfence.Offered.Key, peerfence.Offered.Value(time.Now()))
	s.startWithPeers()
	s.signal("a")
	advance(30 * time.Second)
	return s
}

func (s *fixture) startWithPeers() {
	s.start(WithFence(volume.ScopeDriver, &fakeNetworkFencer{fakeFencer: s.fencer}), WithStrictScope(), WithPeers())
}

func (s *fixture) markPeer(key, value string) {
	fakeapi.Edit(s.client, "", peerVA, func(va *storagev1.VolumeAttachment) { metav1.SetMetaDataAnnotation(&va.ObjectMeta, key, value) })
	advance(time.Second)
}

func (s *fixture) attachment(name string) *storagev1.VolumeAttachment {
	return fakeapi.Get[storagev1.VolumeAttachment](s.client, "", name)
}

func TestNothingIsCutOffUntilThePeerIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPeer(t)
		s.wantWrites(0, "fence ")
		if !peerfence.Ready.IsOn(s.attachment("va-a-n1"), time.Now()) {
			t.Error("the peer cannot see that this sidecar is ready")
		}
		s.markPeer(peerfence.Ready.Key, peerfence.Ready.Value(time.Now()))
		s.wantWrites(1, "fence ")
	})
}

func TestPodLeavesOnceThePeerHasFencedThisBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPeer(t)
		boot := s.node().Status.NodeInfo.BootID
		s.markPeer(volume.AnnotationFenced, "{}")
		s.markPeer(peerfence.AcknowledgedKey, peerfence.Acknowledgement(s.attachment(peerVA), "an earlier boot"))
		s.stop()
		s.startWithPeers()
		advance(time.Hour)
		s.exists("p", true)
		if va := s.attachment("va-a-n1"); va == nil || !peerfence.IsAcknowledged(va, boot) {
			t.Error("the peer cannot see this sidecar's fence")
		}
		s.markPeer(peerfence.AcknowledgedKey, peerfence.Acknowledgement(s.attachment(peerVA), boot))
		s.exists("p", false)
		s.exists("va-a-n1", false)
		s.exists(peerVA, true)
	})
}

func TestPeersSeeNoFenceThatHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPeer(t)
		s.fencer.mu.Lock()
		s.fencer.failures = 1000
		s.fencer.mu.Unlock()
		s.markPeer(volume.AnnotationFenced, "{}")
		advance(time.Minute)
		if va := s.attachment("va-a-n1"); !volume.Fenced(va) || va.Annotations[peerfence.AcknowledgedKey] != "" {
			t.Errorf("annotations: %v", va.Annotations)
		}
	})
}

func TestPodThatNeedsNoPeerDoesNotWaitForOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := withPeer(t, aPod("q", "a"))
		s.exists("q", false)
		s.exists("p", true)
		s.exists("va-a-n1", true)
	})
}

func TestHoldHasAllVolumesBehindOneBlocklist(t *testing.T) {
	for cluster, want := range map[string]bool{"one": true, "two": false} {
		runCase(t, cluster, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			s.addPeerVolume()
			for name, id := range map[string]string{"a": "one", "b": cluster} {
				fakeapi.Edit(s.client, "", name, func(pv *v1.PersistentVolume) {
					pv.Spec.CSI.VolumeAttributes = map[string]string{volume.ClusterParameter: id}
				})
			}
			offer := volume.FenceOffer{Name: "network", Scope: volume.ScopeDriver, Covers: func(pv *v1.PersistentVolume) bool { return pv.Name == "a" }}
			s.start(WithDrivers(volume.ClusterDrivers(nil, nil)), WithFencer(nil), WithOfferedFence(offer, s.fencer))
			s.signal("a")
			s.exists("p", false)
			if h := hold.Of(s.node(), volume.ClusterName); h.CoversAsFenced([]string{"b"}) != want {
				t.Errorf("the hold has %v", h.Record.Volumes)
			}
		})
	}
}
