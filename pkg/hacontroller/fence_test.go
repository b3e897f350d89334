package hacontroller

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// A record authorizes a move without a verdict. One that was copied, edited or restored is refused
// with an event.
func TestRecordThatIsNotItsOwn(t *testing.T) {
	for name, target := range map[string]volume.Target{
		"of another attachment": {PV: "a", Node: node1, VolumeAttachmentUID: "uid-va-a-n1", PodUIDs: []types.UID{"uid-p"}},
		"of a predecessor":      {PV: "b", Node: node1, VolumeAttachmentUID: "old"},
		"of another node":       {PV: "b", Node: "n2", VolumeAttachmentUID: "uid-va-b-n1"},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a"))
			s.targets.byPV = nil // no volume is failing
			fakeapi.Edit(s.client, "", "va-b-n1", withRecord(t, target))
			s.start(WithFencer(s.fencer))
			advance(5 * time.Minute)
			s.stop()
			s.wrote()
			s.wantEvents(1, "FailoverRefused va-b-n1 ")
		})
	}
}

// The earlier fence proves nothing, because the volume may have been published again.
func TestFenceAgainAfterTheRecordWasRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := aPod("p", "a")
		pod.Finalizers = []string{"example.com/keep"}
		s := newFixture(t, aNode(false), []string{"a"}, pod)
		s.failover()
		advance(time.Second)
		s.editNode(func(n *v1.Node) { n.Annotations, n.Spec.Taints = nil, nil })
		fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) { va.Annotations = nil })
		advance(time.Minute)
		s.stop()
		s.wantWrites(2, "patch volumeattachments va-a", "fence ")
	})
}

func TestRecordRequiresTheVersionThatWasRead(t *testing.T) {
	for name, replace := range map[string]func(*fixture){
		"changed": func(s *fixture) {
			fakeapi.Edit(s.client, "", "va-a-n1", func(va *storagev1.VolumeAttachment) { va.Status.Attached = true })
		},
		"made again": func(s *fixture) {
			again := anAttachment("a", node1)
			again.UID = "again"
			s.remove(vasGVR, "", "va-a-n1")
			s.client.Add(again)
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
			attempts := 0
			s.client.PrependReactor("patch", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
				if attempts++; attempts == 1 {
					replace(s)
				}
				return false, nil, nil
			})
			s.before = func(line string) error {
				if strings.HasPrefix(line, "patch volumeattachments") && attempts == 1 {
					t.Errorf("%q went onto another version than the one that was read", line)
				}
				return nil
			}
			s.failover()
			advance(time.Minute)
			s.stop()
			if attempts == 0 {
				t.Error("no record was tried")
			}
		})
	}
}

func TestOperationRecordsTheWholePlanBeforeAnyFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a", "b"}, aPod("p", "a", "b"), aPod("q", "b"))
		s.fencer.hang = make(chan struct{})
		s.start(WithFencer(s.fencer))
		s.signal("b")
		for _, pv := range []string{"a", "b"} {
			va := fakeapi.Get[storagev1.VolumeAttachment](s.client, "", "va-"+pv+"-n1")
			rec, ok, err := volume.FenceRecordOf(va)
			if !ok || err != nil || rec.Node != node1 || rec.BootID != "boot-1" || len(rec.Targets) != 2 || len(rec.Targets[0].PodUIDs) != 2 {
				t.Errorf("record of %s: %+v, %v, %v", pv, rec, ok, err)
			}
		}
		s.exists("p", true)
		close(s.fencer.hang)
		synctest.Wait()
		s.stop()
		for _, name := range []string{"p", "q", "va-a-n1", "va-b-n1"} {
			s.exists(name, false)
		}
	})
}

func TestOperationRetriesFencesBeforeItTouchesAPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.fencer.failures = 5
		s.failover()
		s.exists("p", true)
		s.wantEvents(1, "FenceFailed va-a-n1", "FenceFailed p")
		advance(14 * time.Second) // 1 + 2 + 4: the fourth has failed too, and the next comes after 8 more
		s.exists("p", true)
		s.wantEvents(3, "FenceFailed va-a-n1")
		advance(time.Minute)
		s.stop()
		s.exists("p", false)
		s.exists("va-a-n1", false)
	})
}

func TestReadyNodeIsDrainedWhileItsFenceFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.fencer.failures = 1 << 30
		s.failover()
		advance(10 * time.Second)
		s.wantWrites(0, "evict")
		s.editNode(setReady)
		synctest.Wait()
		s.wantWrites(1, "evict p")
		s.remove(podsGVR, "ns", "p")
		s.remove(vasGVR, "", "va-a-n1") // the detach came through
		advance(time.Minute)
		s.stop()
		s.wantWrites(0, "delete")
	})
}

func TestHangingFenceDelaysNoOtherClosure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false), []string{"a"}, aPod("p", "a"))
		s.fencer.hang = make(chan struct{})
		s.failover()
		s.fencer.mu.Lock()
		s.fencer.hang = nil // only the first one hangs
		s.fencer.mu.Unlock()
		s.client.Add(append(aVolume("b"), aPod("q", "b"))...)
		s.targets.set(targetsOf([]string{"b"}, "uid-q").byPV)
		synctest.Wait()
		s.signal("b")
		s.exists("q", false)
		s.exists("va-b-n1", false)
		s.exists("p", true)
		advance(DefaultFenceTimeout + 2*time.Second) // the hanging call ends and is tried again
		s.stop()
		s.exists("va-a-n1", false)
	})
}

// A user has force-deleted the pod, and its node does not unmount the volume: it is
// fenced and detached all the same, and the pod that waits for it has an event.
func TestLeftoverAttachmentIsFenced_B6(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, use), []string{"a"})
		next := aPod("p", "a")
		next.UID, next.Spec.NodeName, next.Status.Phase = "uid-next", "n2", v1.PodPending
		s.client.Add(next)
		s.fencer.failures = 1
		s.failover()
		advance(time.Minute)
		s.stop()
		s.wrote("patch nodes n1", "patch volumeattachments va-a-n1", "patch nodes n1", "fence va-a-n1",
			"delete volumeattachments va-a-n1 uid-va-a-n1")
		s.wantEvents(1, "WaitsForFailover p ", "FenceFailed p ")
	})
}

// A machine that a user reports to be off writes nothing: that is as good as a fence, for
// as long as the node is not Ready.
func TestPoweredOffNodeNeedsNoFence(t *testing.T) {
	for _, ready := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			pod := aPod("p", "a")
			pod.Finalizers = []string{"example.com/does-not-stop"}
			s := newFixture(t, aNode(ready, shutDown), []string{"a"}, pod)
			s.start()
			s.signal("a")
			advance(DefaultEvictDeadline)
			if recorded := s.writeCount("patch volumeattachments") > 0; recorded == ready {
				t.Errorf("ready %v: moved by force %v", ready, recorded)
			}
		})
	}
}

// A failed node that is still Ready is fenced without evictions.
func TestFailedNodeThatIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, reports("h-a"), use), []string{"a"}, aPod("p", "a"))
		s.editTargets(forFailedNode)
		s.failover(WithNodeFailed(func(context.Context, string) (bool, error) { return true, nil }))
		s.exists("va-a-n1", false)
		s.wantWrites(0, "evict")
		if len(s.node().Status.VolumesInUse) > 0 {
			t.Error("kube-controller-manager is not notified that the volumes are off the node")
		}
	})
}

func TestHangingFencesDoNotHoldUpOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pvs []string
		for i := range 100 {
			pvs = append(pvs, fmt.Sprintf("v%03d", i))
		}
		s := newFixture(t, aNode(false), pvs, aPod("p", pvs...))
		n2 := aNode(false)
		n2.Name, n2.UID = "n2", "node-2"
		q := aPod("q", "x")
		q.Spec.NodeName = "n2"
		objects := aVolume("x")
		objects[2] = anAttachment("x", "n2")
		s.client.Add(append([]runtime.Object{n2, q}, objects...)...)
		s.targets.byPV["x"] = []volume.Target{{PV: "x", Node: "n2", VolumeAttachmentUID: "uid-va-x-n2", PodUIDs: []types.UID{"uid-q"}}}
		f := hangingFor{node1, make(chan string, 1)}
		s.start(WithFencer(f), WithFenceTimeout(45*time.Second))
		s.signal("v000")
		advance(time.Second)
		s.signal("x")
		advance(time.Second)
		select {
		case <-f.fenced:
		default:
			t.Error("the node whose storage answers waits for the other")
		}
	})
}

func withRecord(t *testing.T, targets ...volume.Target) func(*storagev1.VolumeAttachment) {
	t.Helper()
	value, err := volume.FenceRecord{Node: node1, Targets: targets, Reason: "r"}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return func(va *storagev1.VolumeAttachment) {
		va.Annotations = map[string]string{volume.AnnotationFenced: value}
	}
}

// hangingFor is a storage that does not answer for one node.
type hangingFor struct {
	node   string
	fenced chan string
}

func (f hangingFor) Fence(ctx context.Context, va *storagev1.VolumeAttachment) error {
	if va.Spec.NodeName == f.node {
		<-ctx.Done()
		return ctx.Err()
	}
	f.fenced <- va.Name
	return nil
}

func (hangingFor) Unfence(context.Context, string) error { return nil }

func TestPodOfASharedDiskWaitsForTheFenceIfItsNodeReturns(t *testing.T) {
	for fsType, evicted := range map[string]bool{"ext4": false, "nfs": true} {
		runCase(t, fsType, func(t *testing.T) {
			pod := aPod("p", "a")
			s := newFixture(t, aNode(false), []string{"a"}, pod)
			fakeapi.Edit(s.client, "", "a", func(pv *v1.PersistentVolume) {
				pv.Spec.AccessModes, pv.Spec.CSI.FSType = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}, fsType
			})
			s.fencer.hang = make(chan struct{})
			s.failover()
			s.editNode(func(n *v1.Node) { n.Status = aNode(true).Status })
			advance(10 * time.Second)
			if got := s.writeCount("evict") > 0; got != evicted {
				t.Errorf("evicted: %v, want %v; the writes: %q", got, evicted, s.log())
			}
			close(s.fencer.hang)
			advance(time.Second)
			s.stop()
			s.exists("p", false)
		})
	}
}
