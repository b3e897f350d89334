package csiprovisioner

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// The volume is found, and deleted only if external-provisioner would have found it under the policy Delete.
func TestClaimDeletedDuringCreate(t *testing.T) {
	for name, x := range map[string]struct {
		restart, classGoes bool
		policy, want       v1.PersistentVolumeReclaimPolicy
	}{
		"same process":                 {policy: policyDelete, want: policyDelete},
		"same process, to be retained": {policy: policyRetain, want: policyRetain},
		"same process, without class":  {classGoes: true, policy: policyDelete, want: policyRetain},
		"next process":                 {restart: true, policy: policyDelete, want: policyRetain},
		"next process, to be retained": {restart: true, classGoes: true, policy: policyRetain, want: policyRetain},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, claim(), secretOf("sys", "s", canary))
			c.script(codes.DeadlineExceeded, codes.Aborted, codes.Unavailable)
			c.client.Add(class(named("s", "sys"), func(c *storagev1.StorageClass) { c.ReclaimPolicy = &x.policy }))
			c.advance(100 * time.Millisecond)
			c.wantJournal("uid-1")
			if x.restart {
				c.stop()
			}
			c.deleteClaim()
			if x.classGoes {
				fakeapi.Delete[storagev1.StorageClass](c.client, "", "fast")
			}
			if x.restart {
				c.start()
			}
			c.advance(time.Minute)
			pv := c.pv()
			if pv == nil || pv.Spec.PersistentVolumeReclaimPolicy != x.want || pv.Spec.ClaimRef.UID != "uid-1" || pv.Annotations[annotationDeletionSecretName] != "s" {
				t.Fatalf("PersistentVolume %+v", pv)
			}
			c.wantJournal()
			for _, req := range c.driver.created {
				if !proto.Equal(req, c.driver.created[0]) {
					t.Errorf("request %v, the first was %v", req, c.driver.created[0])
				}
			}
			c.setReleased(pv)
			c.advance(time.Minute)
			left := c.driver.left()
			if x.want == policyRetain {
				if len(left) != 1 {
					t.Errorf("left %v, want what is to be retained", left)
				}
				return
			}
			if len(left) > 0 || c.driver.deleted[0].Secrets["password"] != canary {
				t.Errorf("left %v, deleted by %v", left, c.driver.deleted)
			}
		})
	}
}

func TestVolumeThatCanNeverBeSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true, Topology: true}, nil, class(nil), claim(), node("node-1", map[string]string{"zone": "a"}), csiNode("node-1", "zone"))
		c.driver.respondWith(&csi.Volume{VolumeId: "v", AccessibleTopology: []*csi.Topology{{Segments: map[string]string{"no key": "x"}}}})
		events := c.advance(500 * time.Millisecond)
		wantEvent(t, events, `"no key" is not a valid label key`)
		wantEvent(t, events, mayBeLeft)
		c.deleteClaim()
		c.advance(10 * time.Minute)
		c.wantJournal()
		c.wantNoDeletion()
		created, _ := c.driver.calls()
		c.advance(10 * time.Minute)
		if again, _ := c.driver.calls(); again != created {
			t.Errorf("%d calls after the end", again-created)
		}
	})
}

// The request is retried after the maximum backoff, or when the claim changes.
func TestDriverThatRefusesTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
		c.driver.failWith(answered(codes.InvalidArgument))
		events := c.advance(retryMax - time.Second)
		if len(events) != 1 || !strings.Contains(events[0], "the driver says InvalidArgument. Volume provisioning failed with infeasible error. Retries will be delayed") {
			t.Errorf("events %q", events)
		}
		c.wantCalls(1, 0)
		fakeapi.Edit(c.client, "ns", "data", sized("2Gi"))
		c.advance(100 * time.Millisecond)
		c.wantCalls(2, 0)
		c.advance(2 * retryMax)
		if created, _ := c.driver.calls(); created < 3 || created > 4 {
			t.Errorf("%d calls", created)
		}
		c.wantJournal()
	})
}

func TestFullNodeIsRescheduled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const key = "example.com/zone"
		c := newCluster(t, Capabilities{CreateDelete: true, Topology: true}, nil, claim(selected("node-1")),
			node("node-1", map[string]string{key: "a"}), csiNode("node-1", key), node("node-2", map[string]string{key: "b"}), csiNode("node-2", key))
		c.driver.setCreate(func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
			if req.AccessibilityRequirements.Preferred[0].Segments[key] == "a" {
				return nil, answered(codes.ResourceExhausted)
			}
			return c.driver.make(req), nil
		})
		c.client.Add(class(nil, func(c *storagev1.StorageClass) {
			c.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
		}))
		c.advance(100 * time.Millisecond)
		if got := c.selectedNode(); got != "" {
			t.Fatalf("the claim still names %s", got)
		}
		c.wantJournal()
		c.selectNode("node-2")
		c.advance(time.Minute)
		if c.pv() == nil {
			t.Error("there is no PersistentVolume")
		}
	})
}

func TestClaimWaitsForNodeWithDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true, Topology: true}, nil, claim(), class(nil), node("node-1", map[string]string{"zone": "a"}))
		c.advance(10 * time.Second)
		c.wantCalls(0, 0)
		c.client.Add(csiNode("node-1", "zone"))
		c.advance(10 * time.Second)
		c.wantCalls(1, 0)
		if at := c.driver.created[0].AccessibilityRequirements.GetRequisite(); len(at) != 1 || at[0].Segments["zone"] != "a" {
			t.Errorf("the volume may be at %v", at)
		}
	})
}

// Once the claim has passed to the other provisioner, the uncertain volume is reported, and its record ends.
func TestClassOfAnotherProvisionerUnderTheSameName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, claim())
		c.script(codes.DeadlineExceeded)
		c.client.Add(class(nil))
		c.advance(100 * time.Millisecond)
		fakeapi.Edit(c.client, "", "fast", func(c *storagev1.StorageClass) { c.Provisioner, c.UID = "other.example.com", "new" })
		c.advance(time.Minute)
		c.wantCalls(1, 0)
		fakeapi.Edit(c.client, "ns", "data", func(claim *v1.PersistentVolumeClaim) {
			claim.Annotations[provisioner.AnnotationStorageProvisioner] = "other.example.com"
		})
		wantEvent(t, c.advance(time.Hour), "may be left at the storage system")
		c.wantCalls(1, 0)
		c.wantJournal()
	})
}

func TestClaimThatIsLeftToAPopulator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim(from("pop.example.com", "Bucket", "b")))
		if events := slices.Compact(c.advance(time.Hour)); len(events) != 1 || events[0] != "Normal Provisioning Assuming an external populator will provision the volume" {
			t.Errorf("events %q", events)
		}
		c.wantCalls(0, 0)
		c.wantJournal()
	})
}

func TestClaimWhoseRecordCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil)
		c.stop()
		c.journal.records["uid-1"] = `{"newer":true}`
		c.client.Add(class(nil), claim())
		c.start()
		events := c.advance(time.Second)
		if len(events) < 2 || !strings.HasPrefix(events[0], "Warning JournalUnreadable Records that this version cannot read, and that are kept: 1, the first under the key uid-1.") {
			t.Errorf("events %q", events)
		}
		if events = events[min(1, len(events)):]; len(events) == 0 || !strings.Contains(events[0], "this version cannot read") || !strings.Contains(events[0], "delete the key uid-1 of the journal's ConfigMap") {
			t.Errorf("events %q", events)
		}
		c.advance(time.Hour)
		c.wantCalls(0, 0)
		if c.journal.records["uid-1"] != `{"newer":true}` {
			t.Errorf("the record is %s", c.journal.records["uid-1"])
		}
	})
}

// The same process finds the volume, even if the claim is deleted. A claim without an intent is
// forgotten.
func TestPanicWhileAVolumeIsMade(t *testing.T) {
	for name, made := range map[string]bool{"in the call, once it was made": true, "before the journal write": false} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, claim())
			var panicked atomic.Bool
			once := func() {
				if !panicked.Swap(true) {
					panic("bug")
				}
			}
			c.driver.setCreate(func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
				reply := c.driver.make(req)
				once()
				return reply, nil
			})
			if !made {
				c.journal.put = func(string, string) error {
					once()
					return nil
				}
			}
			c.client.Add(class(nil))
			c.advance(100 * time.Millisecond)
			c.deleteClaim()
			events := c.advance(2 * retryMax)
			c.wantJournal()
			pv := c.pv()
			if !made {
				c.wantCalls(0, 0)
				if pv != nil || len(events) > 0 {
					t.Errorf("PersistentVolume %v, events %q", pv, events)
				}
				if events := c.advance(time.Hour); len(events) > 0 {
					t.Errorf("the claim is still tried for: %q", events)
				}
				return
			}
			if pv == nil || pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete {
				t.Fatalf("PersistentVolume %+v", pv)
			}
			c.setReleased(pv)
			c.advance(time.Minute)
			c.wantCalls(2, 1)
			if left := c.driver.left(); len(left) > 0 {
				t.Errorf("volumes %v are left", left)
			}
		})
	}
}

// A namespace is deleted with the claim, the secret and the Role to read it.
func TestUncertainVolumeIsFoundWithForbiddenSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(named("s", "ns")), claim(), secretOf("ns", "s", canary))
		c.script(codes.DeadlineExceeded)
		c.advance(100 * time.Millisecond)
		c.wantJournal("uid-1")
		c.client.PrependReactor("get", "secrets", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewForbidden(v1.Resource("secrets"), "s", errors.New("no such role"))
		})
		c.deleteClaim()
		c.advance(time.Hour)
		if c.pv() == nil {
			t.Errorf("volumes without a PersistentVolume: %v", c.driver.left())
		}
		c.wantJournal()
	})
}

// The request must come from the new class, although the cache is stale.
func TestClassIsReplacedUnseen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"type": "old"}))
		c.stop()
		c.client.PrependWatchReactor("storageclasses", func(a clienttesting.Action) (bool, watch.Interface, error) {
			from, err := c.client.Tracker().Watch(a.GetResource(), "")
			if err != nil {
				return true, nil, err
			}
			return true, watch.Filter(from, func(e watch.Event) (watch.Event, bool) {
				time.Sleep(2 * time.Second)
				return e, true
			}), nil
		})
		c.start()
		c.advance(time.Second)
		c.replaceClass(map[string]string{"type": "new"})
		c.client.Add(claim())
		c.advance(time.Minute)
		if calls, _ := c.driver.calls(); calls != 1 || c.driver.created[0].Parameters["type"] != "new" {
			t.Errorf("%d calls, %v", calls, c.driver.created)
		}
	})
}
