package provisioner

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// breakableWatch is the watch of one resource.
type breakableWatch struct {
	mu sync.Mutex
	// watcher is nil after a cut, which makes the next watch fail as expired.
	watcher watch.Interface
	lists   int
}

func newBreakableWatch(c *fakeapi.Server, res string) *breakableWatch {
	l := &breakableWatch{}
	c.PrependReactor("list", res, func(action clienttesting.Action) (_ bool, _ runtime.Object, err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.lists++
		// Unlike a real one, a fake watch that begins after the list misses the deletions in between.
		l.watcher, err = c.Tracker().Watch(action.GetResource(), action.GetNamespace())
		return err != nil, nil, err
	})
	c.PrependWatchReactor(res, func(clienttesting.Action) (bool, watch.Interface, error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.watcher == nil {
			return true, nil, apierrors.NewResourceExpired("too old resource version")
		}
		return true, l.watcher, nil
	})
	return l
}

// cut makes a change that no watch delivers, and forces a relist.
func (l *breakableWatch) cut(happens func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watcher.Stop()
	l.watcher = nil
	happens()
}

func (l *breakableWatch) listed() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lists
}

// external-provisioner 582: the informer delivers only a tombstone.
func TestDeletionFoundByRelistIsHandled(t *testing.T) {
	for name, c := range map[string]struct {
		res     string
		objects []runtime.Object
		// waits is part of the expected event, if any.
		waits string
		gone  func(*fixture)
		// removed and made are the calls after it.
		made, removed int
	}{
		"claim of a Released volume": {
			res: "persistentvolumeclaims", waits: "yet its claim exists", removed: 1,
			objects: []runtime.Object{released(), claim("claim-1", "uid-1-1", "class-1", otherName, func(c *v1.PersistentVolumeClaim) { c.Spec.VolumeName = "volume-1" })},
			gone:    func(f *fixture) { f.deleteClaim("claim-1") },
		},
		"claim that failed": {
			res: "persistentvolumeclaims", waits: "does not support block volume provisioning",
			objects: []runtime.Object{storageClass("class-1", ourName), claim("claim-1", "uid-1-1", "class-1", ourName, func(c *v1.PersistentVolumeClaim) {
				block := v1.PersistentVolumeBlock
				c.Spec.VolumeMode = &block
			})},
			gone: func(f *fixture) { f.deleteClaim("claim-1") },
		},
		"PersistentVolume of a claim": {
			res: "persistentvolumes", made: 1,
			objects: append(oneClaim(attachable), pv(savedName, v1.VolumeAvailable, retain, ourName, claimed("uid-1-1"))),
			gone:    func(f *fixture) { f.deletePV(savedName) },
		},
		"PersistentVolume of the same volume": {
			res: "persistentvolumes", waits: "PersistentVolume volume-2 refers to the same volume", removed: 1,
			objects: []runtime.Object{released(), otherPV(v1.VolumeAvailable, retain, withFinalizers())},
			gone:    func(f *fixture) { f.deletePV("volume-2") },
		},
		"VolumeAttachment": {
			res: "volumeattachments", waits: "VolumeAttachment va-1 attaches it", removed: 1,
			objects: []runtime.Object{released(), attachment(ofPV("volume-1"))},
			gone:    func(f *fixture) { fakeapi.Delete[storagev1.VolumeAttachment](f.client, "", "va-1") },
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			var l *breakableWatch
			f := newFixture(t, setup{
				objects: c.objects, noResync: true, exponential: true,
				before:  func(fk *fakeapi.Server) { l = newBreakableWatch(fk, c.res) },
				options: []Option{WithVolumeAttachments(nil), WithRetryInterval(time.Hour, 2*time.Hour)},
			})
			f.advance(10)
			if events := f.drainEvents(); len(events) > 1 || !strings.Contains(strings.Join(events, ""), c.waits) {
				t.Fatalf("events %q, want one that says what is waited for: %s", events, c.waits)
			}
			if made, removed := f.stub.calls(); made+removed > 0 {
				t.Errorf("%d made, %d deleted before", made, removed)
			}
			l.cut(func() { c.gone(f) })
			// Less than pollInterval, so only the informer event can explain progress.
			sleep(pollInterval - 2*time.Second)
			if l.listed() != 2 {
				t.Errorf("%d lists, want one more than at the start", l.listed())
			}
			f.wantProvisions(c.made)
			f.wantDeletes(c.removed)
			if c.made == 0 {
				nothingRemembered(t, f)
			}
		})
	}
}

func TestNewClassQueuesItsClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{
			objects: []runtime.Object{claim("claim-1", "uid-1-1", "class-1", ourName)}, noResync: true, exponential: true,
			options: []Option{WithRetryInterval(time.Hour, time.Hour)},
		})
		f.advance(1)
		if events := f.drainEvents(); len(events) != 1 || !strings.Contains(events[0], `StorageClass "class-1" does not exist`) {
			t.Errorf("events: %q", events)
		}
		f.client.Add(storageClass("class-1", ourName))
		f.advance(1)
		f.wantPVs(1)
	})
}

// After a relist, a recreated claim arrives as an update.
func TestClaimReplacedUnseen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim()})
		f.advance(2)
		if f.ctrl.claimRecords.get("uid-1-1").savedAs == "" {
			t.Fatal("not remembered as saved")
		}
		f.editClaim("claim-1", func(c *v1.PersistentVolumeClaim) { c.UID = "uid-1-2" })
		f.release(savedName)
		f.advance(2)
		if f.ctrl.claimRecords.get("uid-1-1").savedAs != "" {
			t.Error("the first claim is still remembered")
		}
		pvs := f.pvs()
		if pvs["pvc-uid-1-2"] == nil || pvs[savedName] != nil {
			t.Errorf("PersistentVolumes: %v, want that of the second claim", pvs)
		}
	})
}
