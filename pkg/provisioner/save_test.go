package provisioner

import (
	"cmp"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// appears creates a PersistentVolume just before the controller does.
func appears(v *v1.PersistentVolume) func(*fakeapi.Server) {
	return func(c *fakeapi.Server) { beforeNext(c, "create", func() { c.Add(v) }) }
}

// The volume is created once, and saving is retried.
func TestSaveFails(t *testing.T) {
	for times := 1; times <= 3; times++ {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, setup{objects: oneClaim(), before: failing("create", "persistentvolumes", times), noResync: true, exponential: true})
			f.advance(1)
			if got := f.ctrl.Pending(); len(got) != 1 || got[0].State != PendingUnsaved {
				t.Errorf("pending %+v, want one unsaved volume", got)
			}
			if events := f.drainEvents(); len(events) != 1 || !strings.Contains(events[0], "Error creating provisioned PV object for claim default/claim-1") {
				t.Errorf("events: %q", events)
			}
			f.advance(50)
			if made, removed := f.stub.calls(); made != 1 || removed != 0 || len(f.pvs()) != 1 || len(f.inProgress()) != 0 {
				t.Errorf("%d failures: %d made, %d deleted, %d saved, in progress %v", times, made, removed, len(f.pvs()), f.inProgress())
			}
			if got := f.stub.settleCalls(); len(got) != 1 {
				t.Errorf("settled: %v, want once, when it is saved", got)
			}
		})
	}
}

func TestSaveIsForbidden(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), before: forbidden("create", "persistentvolumes", 3), noResync: true, exponential: true})
		f.advance(50)
		if events := f.drainEvents(); len(events) != 4 || !strings.Contains(events[0], "allow create of persistentvolumes") || !strings.Contains(events[3], ReasonProvisioned) {
			t.Errorf("events: %q", events)
		}
		if made, removed := f.stub.calls(); made != 1 || removed != 0 || len(f.pvs()) != 1 {
			t.Errorf("%d made, %d deleted, %d saved", made, removed, len(f.pvs()))
		}
	})
}

func TestUnsavedIsNotSettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), before: failing("create", "persistentvolumes", 0)})
		f.advance(20)
		if got := f.stub.settleCalls(); len(got) != 0 {
			t.Errorf("settled: %v", got)
		}
	})
}

// If the PersistentVolume is rejected, an event names the volume, which stays.
func TestClaimGoesWhileUnsaved(t *testing.T) {
	rejected := apierrors.NewForbidden(v1.Resource("persistentvolumes"), savedName, errFake)
	// err is the answer at first, later after a second.
	for name, c := range map[string]struct{ err, later error }{
		"rejected as invalid":      {later: apierrors.NewInvalid(v1.SchemeGroupVersion.WithKind("PersistentVolume").GroupKind(), savedName, nil)},
		"rejected as too large":    {later: apierrors.NewRequestEntityTooLargeError("limit is 3145728")},
		"rejected by a hook":       {later: rejected},
		"answer lost, then saved":  {err: errFake},
		"answer lost, then denied": {err: errFake, later: rejected},
	} {
		for _, policy := range []v1.PersistentVolumeReclaimPolicy{del, retain} {
			runInBubble(t, name+", "+string(policy), func(t *testing.T) {
				start := time.Now()
				f := newFixture(t, setup{objects: []runtime.Object{
					storageClass("class-1", ourName, withPolicy(policy)), claim("claim-1", "uid-1-1", "class-1", ourName),
				}, before: func(f *fakeapi.Server) {
					f.PrependReactor("create", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
						err := c.later
						if time.Since(start) < time.Second {
							err = cmp.Or(c.err, c.later)
						}
						return err != nil, nil, err
					})
				}})
				f.advance(2)
				f.wantDeletes(0)
				f.deleteClaim("claim-1")
				f.advance(20)
				made, removed := f.stub.calls()
				if made != 1 || removed > 0 || len(f.stub.settleCalls()) != 1 {
					t.Errorf("%d made, %d deleted, settled %v", made, removed, f.stub.settleCalls())
				}
				if v := f.pvs()[savedName]; c.later == nil && (v == nil || v.Spec.PersistentVolumeReclaimPolicy != policy) {
					t.Errorf("saved %+v", v)
				}
				if named := f.hasEvent("Volume " + savedName + " may be left"); named != (c.later != nil) {
					t.Errorf("an event names the volume: %t", named)
				}
				nothingRemembered(t, f)
			})
		}
	}
}

func TestAlreadyExists(t *testing.T) {
	for name, c := range map[string]struct {
		there *v1.PersistentVolume
		event string
	}{
		"same claim and volume: saved": {
			there: pv(savedName, v1.VolumeAvailable, del, ourName, csiVolume(ourName, "h"), claimed("uid-1-1")),
			event: "Successfully provisioned",
		},
		"other ID, perhaps the same volume: kept": {
			there: pv(savedName, v1.VolumeAvailable, del, ourName, csiVolume(ourName, "other"), onNode("node-1"), claimed("uid-1-1")),
			event: "may be left at the storage system",
		},
		"volume on another node: kept": {
			there: pv(savedName, v1.VolumeAvailable, del, ourName, csiVolume(ourName, "other"), onNode("node-2"), claimed("uid-1-1")),
			event: "may be left at the storage system",
		},
		"other driver's volume of that handle: kept": {
			there: pv(savedName, v1.VolumeAvailable, del, otherName, csiVolume(otherName, "h"), claimed("other")),
			event: "exists already with another source",
		},
		"same volume for another claim: kept": {
			there: pv(savedName, v1.VolumeBound, del, ourName, csiVolume(ourName, "h"), claimed("other")),
			event: "names the same volume for another claim",
		},
		"same volume without a claim: kept": {
			there: pv(savedName, v1.VolumeAvailable, del, ourName, csiVolume(ourName, "h")),
			event: "names the same volume for another claim",
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{objects: oneClaim(), stub: csiStub("h"), before: appears(c.there.DeepCopy())})
			f.advance(10)
			made, removed := f.stub.calls()
			if made != 1 || removed > 0 {
				t.Errorf("%d made, %d deleted", made, removed)
			}
			if got := f.stub.settleCalls(); len(got) != 1 || len(f.inProgress()) != 0 {
				t.Errorf("settled %v, in progress %v, want it over once", got, f.inProgress())
			}
			got := f.pvs()[savedName]
			if got == nil || got.UID != c.there.UID || got.Spec.CSI.VolumeHandle != c.there.Spec.CSI.VolumeHandle {
				t.Errorf("what was there is now %+v", got)
			}
			if events := f.drainEvents(); !strings.Contains(events[0], c.event) {
				t.Errorf("events: %q", events)
			}
		})
	}
}

// The API server adds defaults to a source that is not CSI, so the name identifies the volume.
func TestAlreadyExistsWithDefaultedSource(t *testing.T) {
	hostPath := func(v *v1.PersistentVolume) {
		v.Spec.PersistentVolumeSource = v1.PersistentVolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/x"}}
	}
	filledIn := func(v *v1.PersistentVolume) {
		hostPath(v)
		v.Spec.HostPath.Type = new(v1.HostPathType)
	}
	for name, c := range map[string]struct {
		there *v1.PersistentVolume
		event string
	}{
		"this claim's: saved":            {there: pv(savedName, v1.VolumeBound, del, ourName, filledIn, claimed("uid-1-1")), event: "Successfully provisioned"},
		"ours, with another claim: kept": {there: pv(savedName, v1.VolumeBound, del, ourName, filledIn, claimed("other")), event: "for another claim"},
		"not ours: kept":                 {there: pv(savedName, v1.VolumeBound, del, otherName, filledIn, claimed("other")), event: "exists already with another source"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			m := &stub{provision: func(o VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
				v := nfsVolume(o)
				hostPath(v)
				return v, ProvisioningFinished, nil
			}}
			f := newFixture(t, setup{objects: oneClaim(), stub: m, before: appears(c.there)})
			f.advance(10)
			if made, removed := m.calls(); made != 1 || removed != 0 || len(m.settleCalls()) != 1 {
				t.Errorf("%d made, %d deleted, settled %v", made, removed, m.settleCalls())
			}
			if events := f.drainEvents(); !strings.Contains(events[0], c.event) {
				t.Errorf("events: %q", events)
			}
		})
	}
}

// answerLost saves the first PersistentVolume but returns an error. Later requests fail with later,
// unless it is nil.
func answerLost(later error) func(*fakeapi.Server) {
	return func(c *fakeapi.Server) {
		var lost atomic.Bool
		c.SetFault(func(a clienttesting.Action) (before, after error) {
			switch {
			case !a.Matches("create", "persistentvolumes"):
				return nil, nil
			case lost.Swap(true):
				return later, nil
			}
			return nil, errors.New("the answer was lost")
		})
	}
}

func TestAnswerLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), noResync: true, exponential: true, before: answerLost(nil)})
		f.advance(50)
		if made, removed := f.stub.calls(); made != 1 || removed != 0 || len(f.pvs()) != 1 || len(f.stub.settleCalls()) != 1 {
			t.Errorf("%d made, %d deleted, %d saved, settled %v", made, removed, len(f.pvs()), f.stub.settleCalls())
		}
	})
}

// A webhook that rejects every retry must not hide that the PersistentVolume was saved.
func TestAnswerLostAndRetainedByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rejected := apierrors.NewForbidden(v1.Resource("persistentvolumes"), savedName, errFake)
		f := newFixture(t, setup{objects: oneClaim(), stub: csiStub("h"), noResync: true, exponential: true, before: answerLost(rejected)})
		f.advance(1)
		f.bind("claim-1", savedName)
		f.advance(1)
		if got := f.stub.settleCalls(); len(got) != 1 || len(f.inProgress()) != 0 {
			t.Errorf("bound: settled %v, in progress %v", got, f.inProgress())
		}
		f.editPV(savedName, func(v *v1.PersistentVolume) { v.Spec.PersistentVolumeReclaimPolicy = retain })
		f.deleteClaim("claim-1")
		f.deletePV(savedName)
		f.advance(1000)
		f.wantDeletes(0)
	})
}

// The PersistentVolume was saved, but neither the response nor the informer shows it. When a
// webhook rejects the retry, the claim has already been bound, used and deleted.
func TestAnswerLostThenRejected(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*v1.PersistentVolume)
		settled int
		unread  bool
	}{
		"it is there": {settled: 1, change: func(*v1.PersistentVolume) {}},
		"another volume has its name": {settled: 1, change: func(v *v1.PersistentVolume) {
			v.Spec.CSI.VolumeHandle = "other"
			onNode("node-2")(v)
		}},
		"it cannot be read": {unread: true, change: func(*v1.PersistentVolume) {}},
	} {
		runInBubble(t, name, func(t *testing.T) {
			var reads, creates atomic.Int32
			f := newFixture(t, setup{
				objects: oneClaim(),
				stub:    csiStub("h"), noResync: true, exponential: true,
				before: func(f *fakeapi.Server) {
					silentWatch("persistentvolumes")(f)
					f.PrependReactor("create", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
						if creates.Add(1) == 1 {
							return true, nil, errors.New("the answer was lost")
						}
						return true, nil, apierrors.NewForbidden(v1.Resource("persistentvolumes"), savedName, errFake)
					})
					f.PrependReactor("get", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
						reads.Add(1)
						return c.unread, nil, errFake
					})
				},
			})
			f.advance(1)
			there := pv(savedName, v1.VolumeReleased, retain, ourName, csiVolume(ourName, "h"), claimed("uid-1-1"))
			c.change(there)
			f.client.Add(there)
			f.deleteClaim("claim-1")
			f.advance(100)
			if _, removed := f.stub.calls(); removed > 0 || reads.Load() == 0 {
				t.Errorf("%d volumes deleted; %d reads", removed, reads.Load())
			}
			if got := f.stub.settleCalls(); len(got) != c.settled {
				t.Errorf("settled %v, want %d", got, c.settled)
			}
		})
	}
}

// external-provisioner 124: nothing is created or deleted.
func TestPersistentVolumeThereAlready(t *testing.T) {
	for name, mine := range map[string]bool{"this claim's": true, "another's": false} {
		runInBubble(t, name, func(t *testing.T) {
			uid := types.UID("other")
			if mine {
				uid = "uid-1-1"
			}
			f := newFixture(t, setup{objects: append(oneClaim(), pv(savedName, v1.VolumeAvailable, del, ourName, claimed(uid)))})
			f.advance(30)
			if made, removed := f.stub.calls(); made+removed != 0 {
				t.Errorf("%d made, %d deleted", made, removed)
			}
			if events := f.drainEvents(); (len(events) == 0) != mine {
				t.Errorf("events: %q", events)
			}
		})
	}
}

// The claim is provisioned once the name is free.
func TestPersistentVolumeIsTerminating(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{noResync: true, exponential: true, objects: append(oneClaim(),
			pv(savedName, v1.VolumeAvailable, del, ourName, claimed("uid-1-1"), withFinalizers("a/b"), terminating))})
		f.advance(5)
		if made, _ := f.stub.calls(); made != 0 {
			t.Fatalf("%d made under a name that is taken", made)
		}
		f.editPV(savedName, func(v *v1.PersistentVolume) { v.Finalizers = nil })
		f.advance(1)
		f.wantProvisions(1)
		f.wantPVs(1)
	})
}

// external-provisioner 1469: a claim that only the cache shows as unbound is not provisioned again.
func TestStaleInformer(t *testing.T) {
	for name, c := range map[string]struct {
		before func(*fakeapi.Server)
		want   int
		during func(*fixture)
	}{
		"claims: bound, released and deleted": {before: silentWatch("persistentvolumeclaims"), want: 1, during: func(f *fixture) {
			f.bind("claim-1", savedName)
			f.advance(2)
			f.deleteClaim("claim-1")
			f.release(savedName)
		}},
		"claims: bound, and the PersistentVolume deleted by hand": {before: silentWatch("persistentvolumeclaims"), want: 1, during: func(f *fixture) {
			f.bind("claim-1", savedName)
			f.editPV(savedName, func(v *v1.PersistentVolume) { v.Finalizers = nil })
			f.deletePV(savedName)
		}},
		"PersistentVolumes: saved and not seen": {before: silentWatch("persistentvolumes"), want: 1},
		"none: the PersistentVolume was deleted by hand before it was bound": {before: func(*fakeapi.Server) {}, want: 2, during: func(f *fixture) {
			f.editPV(savedName, func(v *v1.PersistentVolume) { v.Finalizers = nil })
			f.deletePV(savedName)
		}},
	} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{objects: oneClaim(), before: c.before})
			f.advance(5)
			if c.during != nil {
				c.during(f)
			}
			f.advance(50)
			f.wantProvisions(c.want)
		})
	}
}
