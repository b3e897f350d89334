package csiprovisioner

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	policyDelete = v1.PersistentVolumeReclaimDelete
	policyRetain = v1.PersistentVolumeReclaimRetain
	mayBeLeft    = "ProvisioningCleanupFailed Volume pvc-uid-1 may be left at the storage system"
)

func withPolicy(policy v1.PersistentVolumeReclaimPolicy) func(*storagev1.StorageClass) {
	return func(c *storagev1.StorageClass) { c.ReclaimPolicy = &policy }
}

// serveDirectory makes the driver return one existing directory for every request, as the drivers for NFS and
// SMB do. Its ID differs with the server's spelling and the volume's name.
func (d *fakeDriver) serveDirectory() {
	d.setCreate(func(req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
		return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: req.Parameters["server"] + "#ns/data#" + req.Name}}, nil
	})
}

// releaseAbandoned releases the PersistentVolume of the deleted claim, and returns the events.
func (c *cluster) releaseAbandoned() []string {
	c.t.Helper()
	events := c.advance(2 * time.Minute)
	pv := fakeapi.Get[v1.PersistentVolume](c.client, "", "pvc-uid-1")
	if pv == nil {
		c.t.Fatalf("no PersistentVolume names the volume; events %q", events)
	}
	c.setReleased(pv)
	return append(events, c.advance(time.Hour)...)
}

func (f *fixture) wantNoDeletion() {
	f.t.Helper()
	if _, deleted := f.driver.calls(); deleted > 0 {
		f.t.Errorf("DeleteVolume was called: %v", f.driver.deleted)
	}
}

func wantEvent(t *testing.T, events []string, text string) {
	t.Helper()
	if !slices.ContainsFunc(events, func(e string) bool { return strings.Contains(e, text) }) {
		t.Errorf("no event has %q: %q", text, events)
	}
}

// The server does not answer, and the Pending claim is deleted.
func TestOlderDataOutlivesAPendingClaim(t *testing.T) {
	for name, x := range map[string]struct {
		policy     v1.PersistentVolumeReclaimPolicy
		parameters map[string]string
		// again applies the claim again.
		again bool
		why   string
	}{
		"Retain":                 {policy: policyRetain, why: "the reclaim policy is Retain"},
		"Retain, applied again":  {policy: policyRetain, again: true, why: "the reclaim policy is Retain"},
		"Delete, a template":     {policy: policyDelete, parameters: map[string]string{"subDir": "${pvc.labels.app}"}, why: "the parameter subDir is a template"},
		"Delete, a fixed subDir": {policy: policyDelete, parameters: map[string]string{"subDir": "/ns/data/"}, why: "its ID contains the parameter subDir"},
		"Delete, applied again":  {policy: policyDelete, again: true, why: "a new claim of the same name may get the same volume"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(x.parameters, withPolicy(x.policy)), claim())
			c.driver.failWith(answered(codes.DeadlineExceeded))
			c.advance(5 * time.Second)
			c.deleteClaim()
			if x.again {
				c.client.Add(claim(func(c *v1.PersistentVolumeClaim) { c.UID = "uid-2" }))
			}
			c.driver.serveDirectory()
			events := c.releaseAbandoned()
			c.wantNoDeletion()
			c.wantJournal()
			wantEvent(t, events, x.why)
		})
	}
}

// The class imports a volume under an opaque ID, which fails while that is online. The user withdraws the import, and
// then takes the volume offline.
func TestWithdrawnImportDeletesNothing(t *testing.T) {
	deleteClass := func(c *cluster) { fakeapi.Delete[storagev1.StorageClass](c.client, "", "fast") }
	for name, x := range map[string]struct {
		failure  codes.Code
		withdraw func(*cluster)
		imported bool
	}{
		"the claim is deleted":                  {codes.Internal, (*cluster).deleteClaim, false},
		"the class is deleted":                  {codes.Internal, deleteClass, false},
		"the claim is deleted during a restart": {codes.Internal, func(c *cluster) { c.stop(); c.deleteClaim(); c.start() }, true},
		"the class is deleted during a call":    {codes.DeadlineExceeded, deleteClass, false},
		"a finalizer keeps the deleted claim":   {codes.Internal, (*cluster).terminateClaim, false},
		// A running controller may see the new class first, and then provisions a claim that still exists.
		"the class is corrected, and the claim deleted": {codes.DeadlineExceeded, func(c *cluster) { c.stop(); c.replaceClass(nil); c.deleteClaim(); c.start() }, true},
		"the claim is bound to another volume": {codes.DeadlineExceeded, func(c *cluster) {
			fakeapi.Edit(c.client, "ns", "data", func(claim *v1.PersistentVolumeClaim) { claim.Spec.VolumeName = "static" })
		}, true},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"importVolumeName": "payroll"}), claim())
			c.driver.failWith(answered(x.failure))
			c.advance(5 * time.Second)
			c.driver.respondWith(&csi.Volume{VolumeId: "06a3f1"})
			x.withdraw(c)
			c.advance(time.Hour)
			pv := c.pv()
			if (pv != nil) != x.imported {
				t.Fatalf("PersistentVolume %+v", pv)
			}
			if c.deleteClaim(); pv != nil {
				c.setReleased(pv)
			}
			c.advance(time.Hour)
			c.wantNoDeletion()
			c.wantJournal()
		})
	}
}

// The class is replaced during an outage, with the server's address in place of its name.
func TestRequestWithOtherParametersIsNotReplayed(t *testing.T) {
	for _, policy := range []v1.PersistentVolumeReclaimPolicy{policyDelete, policyRetain} {
		runInBubble(t, string(policy), func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"server": "nfs.example.com"}, withPolicy(policy)), claim())
			c.driver.failWith(answered(codes.Internal))
			c.advance(5 * time.Second)
			before, _ := c.driver.calls()
			c.driver.serveDirectory()
			fakeapi.Delete[storagev1.StorageClass](c.client, "", "fast")
			c.client.Add(class(map[string]string{"server": "10.0.0.1"}, withPolicy(policy), func(c *storagev1.StorageClass) { c.UID = "new" }))
			wantEvent(t, c.advance(time.Hour), mayBeLeft)
			if pv := c.pv(); pv == nil || pv.Spec.CSI.VolumeHandle != "10.0.0.1#ns/data#pvc-uid-1" {
				t.Errorf("PersistentVolume %+v", pv)
			}
			c.wantCalls(before+1, 0)
			c.wantJournal()
		})
	}
}

// Older versions kept a replaced request under a key of its own, in order to delete its volume.
func TestEarlierRequestOfAnOlderVersionIsOnlyReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil)
		c.stop()
		c.journal.records["uid-1.earlier-1"] = strings.Replace(recordOf(t, "1Gi"), `"uid":"uid-1"`, `"uid":"uid-1.earlier-1"`, 1)
		c.start()
		wantEvent(t, c.advance(time.Hour), mayBeLeft)
		c.wantCalls(0, 0)
		c.wantJournal()
	})
}

// A driver that follows CSI never creates such a volume, so it has probably found an older one.
func TestUnusableVolumeIsLeft(t *testing.T) {
	content := copyOf("snap").Content
	at := func(key, value string) []*csi.Topology {
		return []*csi.Topology{{Segments: map[string]string{key: value}}}
	}
	for name, c := range map[string]struct {
		reply *csi.Volume
		text  string
	}{
		"too small":        {&csi.Volume{VolumeId: "v", CapacityBytes: 1<<30 - 1, ContentSource: content}, "a volume of 1073741823 bytes, fewer than the 1073741824 that the claim asks for"},
		"negative":         {&csi.Volume{VolumeId: "v", CapacityBytes: -1, ContentSource: content}, "a volume of -1 bytes"},
		"not a copy":       {&csi.Volume{VolumeId: "v", CapacityBytes: 1 << 30}, "its response has no content_source"},
		"on no node ever":  {&csi.Volume{VolumeId: "v", ContentSource: content, AccessibleTopology: at("not a key", "x")}, `"not a key" is not a valid label key`},
		"at no value ever": {&csi.Volume{VolumeId: "v", ContentSource: content, AccessibleTopology: at("k", "not a value")}, `"not a value"`},
	} {
		for _, policy := range []v1.PersistentVolumeReclaimPolicy{policyDelete, policyRetain} {
			t.Run(name+", "+string(policy), func(t *testing.T) {
				f := newFixture(t, nil)
				f.caps.Topology, f.topology.answer, f.sources.answer = true, zones("a"), copyOf("snap")
				f.driver.respondWith(c.reply)
				f.fails(options(claim(), class(nil, withPolicy(policy))), provisioner.ProvisioningFinished, c.text)
				f.wantNoDeletion()
				wantEvent(t, f.drainEvents(), mayBeLeft)
				f.wantJournal()
				if protected, released := f.protection.counts(); protected != 1 || released != 1 {
					t.Errorf("the source was protected %d times and released %d times", protected, released)
				}
			})
		}
	}
}

func (f *fixture) drainEvents() (events []string) {
	for len(f.events.Events) > 0 {
		events = append(events, <-f.events.Events)
	}
	return events
}

// The claim was bound, and is deleted and applied again. Its new volume is the old directory. Later the new
// claim is deleted too.
func TestDirectoryOfANewClaimIsNotDeletedForTheOldOne(t *testing.T) {
	for policy, deletions := range map[v1.PersistentVolumeReclaimPolicy]int{policyDelete: 2, policyRetain: 0} {
		runInBubble(t, string(policy), func(t *testing.T) {
			c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
			c.driver.serveDirectory()
			c.advance(time.Second)
			c.deleteClaim()
			c.client.Add(claim(func(c *v1.PersistentVolumeClaim) { c.UID = "uid-2" }))
			events := c.releaseAbandoned()
			c.wantNoDeletion()
			wantEvent(t, events, "its ID contains the name of the claim in its spec.claimRef, which exists")
			fakeapi.Edit(c.client, "", "pvc-uid-2", func(pv *v1.PersistentVolume) { pv.Spec.PersistentVolumeReclaimPolicy = policy })
			c.deleteClaim()
			c.setReleased(fakeapi.Get[v1.PersistentVolume](c.client, "", "pvc-uid-2"))
			events = c.advance(time.Minute)
			c.wantCalls(2, deletions)
			if policy == policyRetain {
				wantEvent(t, events, "PersistentVolume pvc-uid-2 is Released with the policy Retain")
			}
		})
	}
}

func (c *cluster) terminateClaim() {
	fakeapi.Edit(c.client, "ns", "data", func(claim *v1.PersistentVolumeClaim) {
		claim.Finalizers, claim.DeletionTimestamp = []string{"kubernetes.io/pvc-protection"}, new(metav1.Now())
	})
}

// A finalizer keeps the deleted claim until the server is back.
func TestOlderDataOutlivesATerminatingPendingClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(map[string]string{"subDir": "${pvc.labels.app}"}), claim())
		c.driver.failWith(answered(codes.DeadlineExceeded))
		c.advance(5 * time.Second)
		c.terminateClaim()
		c.driver.serveDirectory()
		events := c.advance(time.Minute)
		fakeapi.Edit(c.client, "ns", "data", func(c *v1.PersistentVolumeClaim) { c.Finalizers = nil })
		c.releaseAbandoned()
		c.wantNoDeletion()
		wantEvent(t, events, "the parameter subDir is a template")
	})
}

// The record stays while a call of the previous leader can take effect. That must not end the claim's backoff.
func TestUnusableVolumeOfAnInheritedRecordBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
		c.stop()
		c.journal.records["uid-1"], c.cfg.HoldOff = recordOf(t, "1Gi"), time.Minute
		c.driver.setCreate(func(*csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
			time.Sleep(200 * time.Millisecond)
			return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: "v", CapacityBytes: 1}}, nil
		})
		c.start()
		c.advance(30 * time.Second)
		c.stop()
		if created, _ := c.driver.calls(); created == 0 || created > 6 {
			t.Errorf("%d calls in 30 s", created)
		}
	})
}

// The class does not have these parameters.
func TestDirectoryThatIsNamedByTheExtraMetadataOutlivesAPendingClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Capabilities{CreateDelete: true}, nil, class(nil), claim())
		c.stop()
		c.cfg.ExtraCreateMetadata = true
		c.driver.failWith(answered(codes.DeadlineExceeded))
		c.start()
		c.advance(5 * time.Second)
		c.deleteClaim()
		c.driver.serveDirectory()
		wantEvent(t, c.releaseAbandoned(), "its ID contains the parameter csi.storage.k8s.io/pvc/name")
		c.wantNoDeletion()
	})
}

// The secret can select the storage system, where external-provisioner would leave the first volume.
func TestAbandonedVolumeOfAnotherSecretIsRetained(t *testing.T) {
	f := newFixture(t, nil, secretOf("sys", "a", "1"), secretOf("sys", "b", "2"))
	f.driver.failWith(answered(codes.DeadlineExceeded))
	f.fails(options(claim(), class(named("a", "sys"))), provisioner.ProvisioningInBackground, "DeadlineExceeded")
	f.driver.create = nil
	o := options(claim(), class(named("b", "sys")))
	o.Abandoned = true
	if pv := f.succeeds(o); pv.Spec.PersistentVolumeReclaimPolicy != policyRetain {
		t.Errorf("the policy is %s, want Retain", pv.Spec.PersistentVolumeReclaimPolicy)
	}
}
