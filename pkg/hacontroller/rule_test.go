package hacontroller

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func withHostPath(pod *v1.Pod) *v1.Pod {
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "host", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/x"}}})
	pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "host"}}}}
	return pod
}

// unattachedFixture has a pod whose driver has no attachments.
func unattachedFixture(t *testing.T, node *v1.Node) *fixture {
	s := newFixture(t, node, []string{"a"}, aPod("p", "a"))
	s.remove(vasGVR, "", "va-a-n1")
	s.editTargets(func(t *volume.Target) { t.VolumeAttachmentUID = "" })
	return s
}

func TestPodThatNoFenceCoversIsNeverDeletedBehindOne(t *testing.T) {
	for name, setUp := range map[string]func(*testing.T, *v1.Node) *fixture{
		"a live hostPath": func(t *testing.T, node *v1.Node) *fixture {
			return newFixture(t, node, []string{"a"}, withHostPath(aPod("p", "a")))
		},
		"a live volume outside the plan": func(t *testing.T, node *v1.Node) *fixture {
			pod := aPod("p", "a", "b")
			pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "b"}}}}
			s := newFixture(t, node, []string{"a"}, pod)
			s.client.Add(aVolume("b")...)
			return s
		},
		"a live volume of a pod that it owns": func(t *testing.T, node *v1.Node) *fixture {
			s, owned := newFixture(t, node, []string{"a"}, aPod("p", "a")), aPod("plugged", "b")
			owned.OwnerReferences[0].Kind, owned.OwnerReferences[0].UID = "Pod", "uid-p"
			s.client.Add(append(aVolume("b"), owned)...)
			return s
		},
		"by the Targeter": func(t *testing.T, node *v1.Node) *fixture {
			s := newFixture(t, node, []string{"a"}, aPod("p", "a"))
			s.editTargets(func(t *volume.Target) { t.NoFence = "it would cut off another pod" })
			return s
		},
		"no attachment": unattachedFixture,
	} {
		runCase(t, name+", ready", func(t *testing.T) {
			s := setUp(t, aNode(true))
			s.failover()
			advance(10 * time.Minute)
			s.wrote("patch nodes n1", "evict p uid-p grace=30")
			s.wantMessage("FailoverEnded p ", sentence(ReasonNotStopped))
		})
		runCase(t, name+", failed, then off", func(t *testing.T) {
			s := setUp(t, aNode(false))
			s.failover()
			advance(10 * time.Minute)
			s.wrote()
			s.wantEvents(1, "FailoverRefused p ")
			s.editNode(shutDown)
			synctest.Wait()
			s.exists("p", false)
		})
	}
}

func TestMachineThatStartsAfterTheRecordKeepsItsHostPathPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, shutDown), []string{"a"}, withHostPath(aPod("p", "a")))
		s.fencer.hang = make(chan struct{})
		s.failover()
		s.editNode(func(n *v1.Node) { n.Spec.Taints = append(n.Spec.Taints[:1], n.Spec.Taints[2:]...) })
		close(s.fencer.hang)
		advance(10 * time.Minute)
		s.wantWrites(1, "fence")
		s.wantMessage("FailoverRefused p ", sentence(ReasonUnsafeVolume))

		s.editNode(setReady)
		advance(10 * time.Minute)
		s.wantWrites(1, "evict p")
		s.wantWrites(0, "delete")
		s.wantMessage("FailoverEnded p ", sentence(ReasonNotStopped))

		s.remove(podsGVR, "ns", "p")
		synctest.Wait()
		s.exists("va-a-n1", false)
	})
}

func TestStayingPodKeepsNoOtherAndIsNotTouched(t *testing.T) {
	for _, ready := range []bool{false, true} {
		runCase(t, fmt.Sprint("ready=", ready), func(t *testing.T) {
			s := newFixture(t, aNode(ready), []string{"a"}, aPod("p", "a"))
			reader := aPod("reader", "a")
			reader.OwnerReferences[0].Kind = "DaemonSet"
			s.client.Add(reader)
			s.editTargets(func(t *volume.Target) { t.StayingPodUIDs = []types.UID{reader.UID} })
			s.failover()
			if ready {
				s.wrote("patch nodes n1", "evict p uid-p grace=30")
				s.remove(podsGVR, "ns", "p")
			}
			s.targets.withdraw("a")
			advance(time.Hour)
			s.exists("p", false)
			s.exists("va-a-n1", ready)
			s.wantWrites(0, "evict reader", "delete pods reader", "patch pods/status reader")
			s.wantEvents(1, "FailoverDone n1 ")
		})
	}
}

func TestPodWithoutAttachmentsIsEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unattachedFixture(t, aNode(true))
		s.failover()
		advance(20 * time.Second)
		s.wantEvents(0, "FailoverDone")
		s.remove(podsGVR, "ns", "p")
		advance(time.Minute)
		s.wrote("patch nodes n1", "evict p uid-p grace=30")
		s.wantMessage("FailoverDone n1 ", "Moved 1 pod")
		s.healthy.Store(true)
		advance(DefaultReconcileInterval)
		s.held(false)
	})
}

func TestPodWithoutAttachmentsIsForcedOffAMachineThatIsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := unattachedFixture(t, aNode(false, shutDown))
		s.failover()
		advance(time.Minute)
		s.wrote("patch nodes n1", "patch pods/status p", "delete pods p uid-p")
		s.wantMessage("ForceDeleted p ", "on node n1; the machine is off")
		s.wantEvents(1, "FailoverDone n1 ")
	})
}

func TestDeletedNodeIsOffOnlyIfItHadFailedAndThatIsTrusted(t *testing.T) {
	trust := []Option{WithNodeDeletionTrust()}
	for name, tc := range map[string]struct {
		failed bool
		opts   []Option
		stays  bool
	}{
		"failed, trusted":     {true, trust, false},
		"failed, not trusted": {true, nil, true},
		"responding, trusted": {false, trust, true},
	} {
		runCase(t, name+", deleted before the move", func(t *testing.T) {
			s := newFixture(t, nil, []string{"a"}, aPod("p", "a"))
			s.editTargets(func(t *volume.Target) { t.NodeFailed = tc.failed })
			s.start(tc.opts...)
			s.signal("a")
			advance(time.Minute)
			s.exists("p", tc.stays)
		})
		runCase(t, name+", deleted while the fence fails", func(t *testing.T) {
			s := newFixture(t, aNode(!tc.failed), []string{"a"}, aPod("p", "a"))
			s.fencer.failures = 1 << 30
			s.failover(tc.opts...)
			advance(2 * DefaultEvictDeadline)
			s.remove(nodesGVR, "", node1)
			advance(10 * time.Minute)
			s.exists("p", tc.stays)
			if !tc.stays {
				s.wantMessage("ForceDeleted p ", "since its Node was deleted")
			}
		})
	}
}

func TestLibraryWithAFencerLeavesAPodThatWritesBeyondTheFence(t *testing.T) {
	withSource := func(source v1.VolumeSource) *v1.Pod {
		pod := aPod("p", "a")
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "other", VolumeSource: source})
		pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "other"}}}}
		return pod
	}
	share := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "claim-b"}}
	allowed := withSource(share)
	allowed.Annotations = map[string]string{volume.AnnotationAllowUnsafe: "true"}

	for name, tc := range map[string]struct {
		pod   *v1.Pod
		stays bool
	}{
		"another driver's share":  {withSource(share), true},
		"an inline share":         {withSource(v1.VolumeSource{NFS: &v1.NFSVolumeSource{Server: "nas"}}), true},
		"a hostPath":              {withHostPath(aPod("p", "a")), true},
		"an emptyDir":             {withSource(v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}), false},
		"two writers are allowed": {allowed, false},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, tc.pod)
			s.client.Add(aVolume("b")...)
			fakeapi.Edit(s.client, "", "b", func(pv *v1.PersistentVolume) { pv.Spec.CSI.Driver = "nfs.csi.k8s.io" })

			s.opts = nil // they include WithStrictScope
			s.start(WithAttacherName(driver), WithTargets(s.targets), WithFencer(s.fencer))
			s.signal("a")
			advance(10 * time.Minute)
			s.exists("p", tc.stays)
		})
	}
}
