package csiprovisioner

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	"k8s.io/client-go/informers"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
)

// halfMade has the driver make each volume and answer with a code.
func (c *cluster) halfMade(code codes.Code) {
	c.driver.mu.Lock()
	defer c.driver.mu.Unlock()
	c.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		c.driver.make(req)
		return nil, answered(code)
	}
}

// selectNode writes the choice of the scheduler.
func (c *cluster) selectNode(name string) {
	c.t.Helper()
	claims := c.client.CoreV1().PersistentVolumeClaims("ns")
	got, err := claims.Get(c.t.Context(), "data", metav1.GetOptions{})
	if err == nil {
		selected(name)(got)
		_, err = claims.Update(c.t.Context(), got, metav1.UpdateOptions{})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) selectedNode() string {
	c.t.Helper()
	got, err := c.client.CoreV1().PersistentVolumeClaims("ns").Get(c.t.Context(), "data", metav1.GetOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	return provisioner.SelectedNode(got)
}

// onTwoNodes is a cluster whose nodes cannot have each other's volumes, with a claim for
// the first.
func onTwoNodes(t *testing.T) *cluster {
	t.Helper()
	wait := storagev1.VolumeBindingWaitForFirstConsumer
	return newCluster(t, Capabilities{CreateDelete: true, Topology: true}, nil,
		class(nil, func(c *storagev1.StorageClass) { c.VolumeBindingMode = &wait }), claim(selected("node-1")),
		node("node-1", map[string]string{"host": "node-1"}), csiNode("node-1", "host"),
		node("node-2", map[string]string{"host": "node-2"}), csiNode("node-2", "host"))
}

// replaceClass puts a class with other parameters in the place of the present one.
func (c *cluster) replaceClass(parameters map[string]string) {
	c.t.Helper()
	classes := c.client.StorageV1().StorageClasses()
	if err := classes.Delete(c.t.Context(), "fast", metav1.DeleteOptions{}); err != nil {
		c.t.Fatal(err)
	}
	anew := class(parameters, func(c *storagev1.StorageClass) { c.UID = types.UID(fmt.Sprint("class of ", parameters)) })
	if _, err := classes.Create(c.t.Context(), anew, metav1.CreateOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// release has kube-controller-manager see that the claim of the PersistentVolume is gone,
// and the volume deleted with it.
func (c *cluster) release() {
	c.t.Helper()
	pv := c.pv()
	if pv == nil {
		c.t.Fatalf("there is no PersistentVolume of what the driver has: %v", c.driver.left())
	}
	c.setReleased(pv)
	c.rest(10 * time.Second)
}

// setReleased has kube-controller-manager see that the claim of the PersistentVolume is gone.
func (c *cluster) setReleased(pv *v1.PersistentVolume) {
	c.t.Helper()
	pv.Status.Phase = v1.VolumeReleased
	if _, err := c.client.CoreV1().PersistentVolumes().UpdateStatus(c.t.Context(), pv, metav1.UpdateOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// wantNothingLeft, neither at the driver nor in the journal.
func (c *cluster) wantNothingLeft() {
	c.t.Helper()
	c.wantJournal()
	if left := c.driver.left(); len(left) > 0 || c.pv() != nil {
		c.t.Errorf("the volumes %v and PersistentVolume %v are left", left, c.pv())
	}
}

// TestFoundA4_FinalCodeAfterAnUncertainCall: the first call makes the volume and is not
// answered, the next is refused, and the claim is deleted. The refusal says nothing of the
// first call, and what that made is found and deleted.
func TestFoundA4_FinalCodeAfterAnUncertainCall(t *testing.T) {
	for _, code := range []codes.Code{codes.ResourceExhausted, codes.InvalidArgument, codes.OutOfRange, codes.NotFound} {
		t.Run(code.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
				c.script(codes.DeadlineExceeded, code, code, code)
				c.rest(5 * time.Second)
				c.wantJournal("uid-1")
				c.deleteClaim()
				c.rest(time.Minute)
				c.release()
				c.rest(time.Minute)
				c.wantNothingLeft()
			})
		})
	}
}

// TestFoundA4_NoRoomAfterAnUncertainCall: the claim gets another node, and what the first
// call has made for the old one is found and deleted, whether the driver has one volume of
// a name or one in each place. If the claim goes before that, nothing is left either.
func TestFoundA4_NoRoomAfterAnUncertainCall(t *testing.T) {
	for _, eachPlace := range []bool{false, true} {
		for _, goes := range []bool{false, true} {
			t.Run(fmt.Sprintf("one in each place %v, the claim goes %v", eachPlace, goes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := onTwoNodes(t)
					full := false
					c.driver.mu.Lock()
					c.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
						at := req.AccessibilityRequirements.Preferred[0].Segments["host"]
						reply, err := c.driver.makeAt(req, at, eachPlace)
						if at == "node-1" && len(c.driver.created) < 3 {
							if full {
								return nil, answered(codes.ResourceExhausted)
							}
							full = true
							return nil, answered(codes.DeadlineExceeded)
						}
						return reply, err
					}
					c.driver.mu.Unlock()
					c.rest(10 * time.Second)
					if got := c.selectedNode(); got != "" {
						t.Fatalf("the claim still names %s, which has no room", got)
					}
					c.wantJournal("uid-1")
					if goes {
						c.deleteClaim()
						c.rest(time.Minute)
						c.release()
						c.rest(time.Minute)
						c.wantNothingLeft()
						return
					}
					c.selectNode("node-2")
					c.rest(time.Minute)
					if pv := c.pv(); pv == nil || pv.Spec.CSI.VolumeHandle != "id at node-2" {
						t.Fatalf("PersistentVolume %+v", pv)
					}
					if left := c.driver.left(); len(left) != 1 {
						t.Errorf("the volumes %v are left, want that of the claim", left)
					}
					c.wantJournal()
				})
			})
		}
	}
}

// makeAt is make for a driver with one volume of a name in each place, or one that refuses
// a volume of that name in another place.
func (d *fakeDriver) makeAt(req *csi.CreateVolumeRequest, at string, eachPlace bool) (*csi.CreateVolumeResponse, error) {
	named := proto.CloneOf(req)
	if eachPlace {
		named.Name += " at " + at
	}
	if there := d.volumes[named.Name]; there != nil && there.VolumeId != "id at "+at {
		return nil, answered(codes.AlreadyExists)
	}
	reply := d.make(named)
	reply.Volume.VolumeId = "id at " + at
	reply.Volume.AccessibleTopology = []*csi.Topology{{Segments: map[string]string{"host": at}}}
	return reply, nil
}

// TestFoundC1_CorrectedClass: the driver answers Internal for a mistake in the class. Once
// the class is right, the claim has its volume with the next attempt.
func TestFoundC1_CorrectedClass(t *testing.T) {
	for name, made := range map[string]bool{"nothing was made": false, "a volume was made by the old request": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"server": "wrong"}), claim())
				answer, old := codes.Internal, ""
				c.driver.mu.Lock()
				c.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
					server := req.Parameters["server"]
					if server == "wrong" && !made {
						return nil, answered(answer)
					}
					if c.driver.volumes[req.Name] == nil {
						old = server
					}
					if old != server {
						return nil, answered(codes.AlreadyExists)
					}
					reply := c.driver.make(req)
					if server == "wrong" && len(c.driver.created) < 4 {
						return nil, answered(answer)
					}
					return reply, nil
				}
				c.driver.mu.Unlock()
				c.rest(5 * time.Second)
				c.replaceClass(map[string]string{"server": "right"})
				events := c.rest(10 * time.Second)
				if c.pv() == nil || old != "right" || len(c.driver.left()) != 1 {
					t.Errorf("PersistentVolume %v of the volume of class %q, events %q", c.pv(), old, events)
				}
				c.wantJournal()
			})
		})
	}
}

// TestClassWithAnotherPool: a driver with one volume of a name in each pool has made one in
// the pool that the class named first. It is found and deleted, once the claim has its own.
func TestClassWithAnotherPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"pool": "a"}), claim())
		c.driver.mu.Lock()
		c.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
			reply, err := c.driver.makeAt(req, req.Parameters["pool"], true)
			if c.driver.volumes[req.Name+" at b"] == nil {
				return nil, answered(codes.Internal)
			}
			return reply, err
		}
		c.driver.mu.Unlock()
		c.rest(5 * time.Second)
		c.replaceClass(map[string]string{"pool": "b"})
		c.rest(time.Minute)
		if pv := c.pv(); pv == nil || pv.Spec.CSI.VolumeHandle != "id at b" {
			t.Fatalf("PersistentVolume %+v", pv)
		}
		if left := c.driver.left(); len(left) != 1 {
			t.Errorf("the volumes %v are left, want that of the claim", left)
		}
		c.wantJournal()
	})
}

// TestFoundC1_ClaimIsDeletedInstead: the driver goes on to answer Internal. The record ends,
// and an event names the volume that may be left.
func TestFoundC1_ClaimIsDeletedInstead(t *testing.T) {
	for _, code := range []codes.Code{codes.Internal, codes.DeadlineExceeded} {
		t.Run(code.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"server": "wrong"}), claim())
				c.driver.mu.Lock()
				c.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) { return nil, answered(code) }
				c.driver.mu.Unlock()
				c.rest(5 * time.Second)
				c.deleteClaim()
				timeout := DefaultGiveUpAfter
				if code == codes.DeadlineExceeded {
					timeout *= silentFactor
				}
				c.rest(timeout - time.Minute)
				c.wantJournal("uid-1")
				events := c.rest(3 * retryMax)
				if len(events) != 1 || !strings.Contains(events[0], "ProvisioningCleanupFailed Volume pvc-uid-1 may be left at the storage system") {
					t.Errorf("events %q", events)
				}
				c.wantJournal()
				before, _ := c.driver.calls()
				c.rest(time.Hour)
				c.wantCalls(before, 0)
			})
		})
	}
}

// TestFoundC2_NewlySelectedNode counts as soon as the driver has answered for the old one.
func TestFoundC2_NewlySelectedNode(t *testing.T) {
	for _, code := range []codes.Code{codes.Internal, codes.DeadlineExceeded} {
		t.Run(code.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := onTwoNodes(t)
				c.driver.mu.Lock()
				c.driver.create = func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
					if req.AccessibilityRequirements.Preferred[0].Segments["host"] == "node-1" {
						return nil, answered(code)
					}
					return c.driver.make(req), nil
				}
				c.driver.mu.Unlock()
				c.rest(5 * time.Second)
				c.selectNode("node-2")
				c.rest(time.Second)
				if made := c.pv() != nil; made != (code == codes.Internal) {
					t.Errorf("a volume was made: %v", made)
				}
				// No call can take so long.
				c.rest(silentCalls*DefaultTimeout + retryMax)
				if c.pv() == nil {
					t.Error("no volume was made on the other node")
				}
			})
		})
	}
}

// TestFoundB9_NodeIsGoneAndTheDriverSilent: the scheduler may choose another node once no
// call for the old one can be under way, in this process and the next. What may have been
// made is looked for after that.
func TestFoundB9_NodeIsGoneAndTheDriverSilent(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart %v", restart), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := onTwoNodes(t)
				c.halfMade(codes.DeadlineExceeded)
				c.rest(10 * time.Second)
				if err := c.client.CoreV1().Nodes().Delete(t.Context(), "node-1", metav1.DeleteOptions{}); err != nil {
					t.Fatal(err)
				}
				if restart {
					c.stop()
					c.start()
				}
				c.rest(time.Minute)
				if got := c.selectedNode(); got != "node-1" {
					t.Errorf("selected node %q while a call may be under way", got)
				}
				c.rest(silentCalls*DefaultTimeout + 2*retryMax)
				if got := c.selectedNode(); got != "" {
					t.Fatalf("the claim still names %s, which is gone", got)
				}
				c.wantJournal("uid-1")
				c.script()
				c.selectNode("node-2")
				c.rest(time.Minute)
				if c.pv() == nil || len(c.driver.left()) != 1 {
					t.Errorf("PersistentVolume %v of the volumes %v", c.pv(), c.driver.left())
				}
				c.wantJournal()
			})
		})
	}
}

// TestFoundA7_LateCallOfAnEarlierLeader: it has a longer timeout than the next one, which
// has the volume made, used and released before the call takes effect. The volume is deleted
// once that can no longer make it again.
func TestFoundA7_LateCallOfAnEarlierLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
		c.stop()
		c.wantJournal()
		c.journal.records["uid-1"] = recordOf(t, "1Gi")
		c.cfg.HoldOff = 5 * time.Minute
		c.start()
		c.rest(10 * time.Second)
		c.deleteClaim()
		c.setReleased(c.pv())
		c.rest(time.Minute)
		c.wantJournal("uid-1")
		c.driver.mu.Lock()
		c.driver.make(c.driver.created[0]) // it lands
		c.driver.mu.Unlock()
		c.rest(5 * time.Minute)
		c.wantJournal()
		if left := c.driver.left(); len(left) > 0 {
			t.Errorf("the volumes %v are left", left)
		}
	})
}

// TestEarlierRequestOutlivesTheProcess that made it: the next one, of whatever version,
// finds its volume, and not before the claim has its own.
func TestEarlierRequestOutlivesTheProcess(t *testing.T) {
	w := newWorld(t, nil)
	w.caps.Topology, w.topology.answer = true, zones("a")
	o := options(claim(), class(nil))
	w.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		return nil, answered(codes.Internal)
	}
	w.fails(onNode(o, "node-1"), provisioner.ProvisioningInBackground, "Internal")
	w.topology.answer = zones("b")
	w.fails(onNode(o, "node-2"), provisioner.ProvisioningInBackground, "Internal")
	w.wantJournal("uid-1", "uid-1.earlier-1")
	if begun := w.restart(); len(begun) != 1 || begun[0].UID != "uid-1" {
		t.Fatalf("begun is %v", begun)
	}
	w.driver.create = nil
	if _, err := w.client.CoreV1().PersistentVolumes().Create(t.Context(), w.made(onNode(o, "node-2")), metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	w.p.Settle("uid-1")
	w.wantJournal("uid-1.earlier-1")
	begun := w.restart()
	if len(begun) != 1 || begun[0].UID != "uid-1.earlier-1" || begun[0].Name != "data" {
		t.Fatalf("begun is %v", begun)
	}
	pv, state, err := w.p.ProvisionExt(t.Context(), abandoned(options(begun[0], nil)))
	if pv != nil || state != provisioner.ProvisioningFinished || err != nil {
		t.Errorf("PersistentVolume %v, state %s, %v", pv, state, err)
	}
	w.wantJournal()
	w.wantCalls(4, 0)
	if got := w.driver.created[len(w.driver.created)-1]; got.AccessibilityRequirements.Requisite[0].Segments["example.com/zone"] != "a" {
		t.Errorf("the last request was %v", got)
	}
}

// TestFoundB9_SourceOfAnUncertainVolume: once the claim of a restore is gone and no call
// can be under way, its snapshot can be deleted, and the volume is looked for all the same.
func TestFoundB9_SourceOfAnUncertainVolume(t *testing.T) {
	for name, x := range map[string]struct {
		secretGoes bool
		code       codes.Code
		after      time.Duration
		kept       bool
	}{
		"Internal":                 {code: codes.Internal, after: time.Minute},
		"the secret has gone, too": {secretGoes: true, code: codes.InvalidArgument, after: time.Minute},
		"no answer yet":            {code: codes.DeadlineExceeded, after: time.Minute, kept: true},
		"no answer for long":       {code: codes.DeadlineExceeded, after: silentCalls*DefaultTimeout + retryMax},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, finalizers := newRestore(t)
				c.halfMade(codes.DeadlineExceeded)
				c.rest(10 * time.Second)
				c.halfMade(x.code)
				if x.secretGoes {
					if err := c.client.CoreV1().Secrets("ns").Delete(t.Context(), "s", metav1.DeleteOptions{}); err != nil {
						t.Fatal(err)
					}
				}
				c.deleteClaim()
				c.rest(x.after)
				if kept := slices.Contains(finalizers(), source.SnapshotFinalizer); kept != x.kept {
					t.Errorf("the snapshot is kept: %v, want %v", kept, x.kept)
				}
				c.wantJournal("uid-1")
				c.script()
				c.rest(time.Hour)
				if c.pv() == nil {
					t.Error("the volume that was made is not made known")
				}
				c.wantJournal()
			})
		})
	}
}

// newRestore is a cluster with a claim that is a copy of a snapshot, whose
// finalizers it returns, and with the real protection.
func newRestore(t *testing.T) (c *cluster, finalizers func() []string) {
	t.Helper()
	c = &cluster{world: newWorld(t, nil, class(named("s", "ns")), claim(from("snapshot.storage.k8s.io", "VolumeSnapshot", "snap")), secretOf("ns", "s", canary))}
	yes := func() bool { return true }
	snaps := schema.GroupVersionResource{Group: "snapshot.storage.k8s.io", Version: "v1", Resource: "volumesnapshots"}
	client := dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(), map[schema.GroupVersionResource]string{snaps: "VolumeSnapshotList"}, snapshotOf(testDriver, nil, nil)...)
	resolver, err := source.New(source.Config{Dynamic: client, CanSnapshot: yes, CanClone: yes})
	if err != nil {
		t.Fatal(err)
	}
	shared := informers.NewSharedInformerFactory(c.client, 0)
	protection, err := source.NewProtection(source.ProtectionConfig{
		DriverName: testDriver, Dynamic: client, Claims: shared.Core().V1().PersistentVolumeClaims(), Volumes: shared.Core().V1().PersistentVolumes(),
		InUse: func(ref source.Ref) bool { return c.p.Needs(ref) },
	})
	if err != nil {
		t.Fatal(err)
	}
	c.cfg.Sources, c.cfg.Protection = resolver, protection
	ctx, cancel := context.WithCancel(context.Background())
	shared.Start(ctx.Done())
	c.start()
	done := make(chan error, 1)
	go func() { done <- protection.Run(ctx) }()
	t.Cleanup(func() {
		c.stop()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		shared.Shutdown()
	})
	return c, func() []string {
		snap, err := client.Resource(snaps).Namespace("ns").Get(t.Context(), "snap", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return snap.GetFinalizers()
	}
}

// TestUselessVolumeIsDeletedLate: that takes until no call of the earlier leader can take
// effect any more. One may have done so before, and is looked for.
func TestUselessVolumeIsDeletedLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.journal.records["uid-1"] = recordOf(t, "1Gi")
		w.cfg.HoldOff = time.Minute
		w.restart()
		w.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
			return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: "v", CapacityBytes: 1}}, nil
		}
		w.driver.remove = func(*csi.DeleteVolumeRequest) error { return answered(codes.DeadlineExceeded) }
		w.fails(options(claim(), class(nil)), provisioner.ProvisioningInBackground, "it is tried again")
		time.Sleep(w.cfg.HoldOff)
		w.driver.remove = nil
		w.fails(options(claim(), class(nil)), provisioner.ProvisioningInBackground, "a call of an earlier process may still make the volume")
		w.wantJournal("uid-1")
		w.fails(options(claim(), class(nil)), provisioner.ProvisioningFinished, "is deleted again")
		w.wantJournal()
	})
}

// TestFoundA7_UselessVolumeOfAnEarlierLeader: the volume is deleted again, and its record
// stays while a call of the earlier leader may make it once more.
func TestFoundA7_UselessVolumeOfAnEarlierLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.journal.records["uid-1"] = recordOf(t, "1Gi")
		w.cfg.HoldOff = 5 * time.Minute
		w.restart()
		w.driver.create = func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
			return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: "v", CapacityBytes: 1}}, nil
		}
		w.fails(options(claim(), class(nil)), provisioner.ProvisioningInBackground, "a call of an earlier process may still make the volume")
		w.wantJournal("uid-1")
		time.Sleep(w.cfg.HoldOff)
		w.fails(options(claim(), class(nil)), provisioner.ProvisioningFinished, "is deleted again")
		w.wantJournal()
		w.wantCalls(2, 2)
	})
}
