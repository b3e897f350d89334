package provisioner

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// An operation is listed with its last failure until it ends, even if its claim is deleted.
func TestPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		m := &stub{provision: func(o VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
			if o.PVC.Name == "fine" {
				return nfsVolume(o), ProvisioningFinished, nil
			}
			if o.PVC.Name == "refused" {
				return nil, ProvisioningFinished, errors.New("no")
			}
			return nil, ProvisioningInBackground, errors.New("the driver is slow")
		}}
		f := newFixture(t, setup{
			objects: []runtime.Object{
				storageClass("class-1", ourName), claim("slow", "uid-1", "class-1", ourName), claim("fine", "uid-2", "class-1", ourName), claim("refused", "uid-3", "class-1", ourName),
			},
			stub: m, noResync: true, exponential: true, before: failing("create", "persistentvolumes", 0),
			options: []Option{WithRetryInterval(time.Second, time.Second), WithoutRetryLimit()},
		})
		f.advance(1)
		want := []Pending{
			{Claim: "default/fine", UID: "uid-2", PersistentVolume: "pvc-uid-2", State: PendingUnsaved, Failures: 1, LastFailure: "saving PersistentVolume pvc-uid-2: fake error; the volume exists, and saving will be retried"},
			{Claim: "default/slow", UID: "uid-1", PersistentVolume: "pvc-uid-1", State: PendingBackground, Failures: 1, LastFailure: `failed to provision volume with StorageClass "class-1": the driver is slow`},
		}
		compare := func() {
			t.Helper()
			if diff := cmp.Diff(want, f.ctrl.Pending(), cmpopts.IgnoreTypes(time.Time{})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		}
		compare()
		since := f.ctrl.Pending()[1].Since
		if since.Before(start) || time.Since(since) > time.Second {
			t.Errorf("since %v", since)
		}
		f.deleteClaim("slow")
		sleep(time.Minute)
		for _, p := range f.ctrl.Pending() {
			if p.Failures < 20 || time.Since(p.LastFailureAt) > 2*time.Second {
				t.Errorf("after a minute: %+v", p)
			}
		}
		m.mu.Lock()
		m.provision = func(VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
			panic("the provisioner is broken")
		}
		m.mu.Unlock()
		sleep(3 * time.Second)
		if got := f.ctrl.Pending()[1]; !got.Since.Equal(since) || got.State != PendingBackground || got.LastFailure != "it panicked: see the log" {
			t.Errorf("after a panic: %+v", got)
		}
		// A final error ends the uncertain operation.
		m.mu.Lock()
		m.provision = func(VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
			return nil, ProvisioningFinished, errors.New("there is no such volume")
		}
		m.mu.Unlock()
		sleep(3 * time.Second)
		if got := f.ctrl.Pending(); len(got) != 1 || got[0].UID != "uid-2" {
			t.Errorf("what has ended is still there: %+v", got)
		}
		if op := f.ctrl.claimRecords.get("uid-1").operation; op != (operation{}) {
			t.Errorf("still remembered: %+v", op)
		}
	})
}

func TestPendingIsSortedByAgeAndClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := []*v1.PersistentVolumeClaim{claim("b", "uid-1", "class-1", ourName), claim("a", "uid-2", "class-1", ourName), claim("a", "uid-0", "class-1", ourName)}
		m := &stub{begun: begun, provision: func(VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
			return nil, ProvisioningInBackground, errFake
		}}
		f := newFixture(t, setup{objects: []runtime.Object{storageClass("class-1", ourName)}, stub: m, noResync: true})
		f.advance(1)
		m.later(claim("0", "uid-3", "class-1", ourName))
		f.advance(1)
		var got []types.UID
		for _, p := range f.ctrl.Pending() {
			got = append(got, p.UID)
		}
		if diff := cmp.Diff([]types.UID{"uid-0", "uid-2", "uid-1", "uid-3"}, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestLongFailureIsCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), stub: script(outcome{ProvisioningInBackground, errors.New(strings.Repeat("ü", maxFailure))})})
		f.advance(1)
		if got := f.ctrl.Pending()[0].LastFailure; len(got) > maxFailure || !strings.HasSuffix(got, "ü...") {
			t.Errorf("%d bytes: %q", len(got), got)
		}
	})
}
