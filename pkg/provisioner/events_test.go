package provisioner

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

func TestStuckPVIsReported(t *testing.T) {
	failed := func(v *v1.PersistentVolume) { v.Status.Phase = v1.VolumeFailed }
	bound := pv(savedName, v1.VolumeBound, del, ourName, csiVolume(ourName, "h"), claimed("uid-1-1"), withFinalizers(Finalizer, "kubernetes.io/pv-protection"), terminating)
	for name, tc := range map[string]struct {
		objects []runtime.Object
		event   string
	}{
		"Failed":                     {[]runtime.Object{released(failed)}, "--subresource=status"},
		"Failed, and deleted":        {[]runtime.Object{released(failed, terminating)}, "--subresource=status"},
		"deleted between two writes": {append(oneClaim(), bound), "set the claim's spec.volumeName to " + savedName},
	} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{objects: tc.objects, noResync: true, exponential: true})
			f.advance(60)
			if events := strings.Join(f.drainEvents(), "\n"); !strings.Contains(events, tc.event) {
				t.Errorf("want an event with %q, got %q", tc.event, events)
			}
			f.wantDeletes(0)
		})
	}
}

func TestTerminatingPVIsReportedOnPendingClaim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: oneClaim(), stub: csiStub("h"), noResync: true, exponential: true})
		f.advance(10)
		f.editPV(savedName, func(v *v1.PersistentVolume) {
			v.Status.Phase, v.DeletionTimestamp = v1.VolumeBound, &metav1.Time{Time: time.Now()}
		})
		f.advance(10)
		if events := strings.Join(f.drainEvents(), "\n"); !strings.Contains(events, "set the claim's spec.volumeName to "+savedName) {
			t.Errorf("events %q", events)
		}
	})
}

func TestForbiddenClaimReadIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{
			objects:  []runtime.Object{storageClass("class-1", ourName, withPolicy(retain)), claim("claim-1", "uid-1-1", "class-1", ourName)},
			noResync: true, exponential: true, before: forbidden("get", "persistentvolumeclaims", 0),
		})
		f.advance(60)
		if events := f.drainEvents(); len(events) != 1 || !strings.Contains(events[0], "allow get of persistentvolumeclaims") {
			t.Errorf("events %q", events)
		}
	})
}

func TestForbiddenReadBeforeDeletionIsReportedOnce(t *testing.T) {
	for _, kind := range []string{"persistentvolumes", "persistentvolumeclaims"} {
		runInBubble(t, kind, func(t *testing.T) {
			f := newFixture(t, setup{objects: []runtime.Object{released()}, noResync: true, exponential: true, before: forbidden("get", kind, 0)})
			f.advance(60)
			if events := f.drainEvents(); len(events) != 1 || !strings.Contains(events[0], "allow get of "+kind) {
				t.Errorf("events %q", events)
			}
			f.wantDeletes(0)
		})
	}
}

func TestFailedPVIsNotReportedAsTerminating(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := pv(savedName, v1.VolumeFailed, del, ourName, csiVolume(ourName, "h"), claimed("uid-1-1"), withFinalizers(Finalizer))
		f := newFixture(t, setup{objects: append(oneClaim(), v), noResync: true, exponential: true})
		f.advance(60)
		if events := strings.Join(f.drainEvents(), "\n"); !strings.Contains(events, "is Failed") || strings.Contains(events, "is being deleted") {
			t.Errorf("events %q", events)
		}
	})
}

func TestRefusalIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, setup{objects: []runtime.Object{claim("claim-1", "uid-1-1", "class-1", otherName), released()}})
		f.advance(100)
		if events := f.drainEvents(); len(events) != 1 {
			t.Errorf("events: %q", events)
		}
	})
}

// kube-controller-manager emits no event for such a claim.
func TestClaimOfAMissingPersistentVolumeIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		class  string
		events int
	}{"of our class": {"class-1", 1}, "of another's class": {"class-2", 0}} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{noResync: true, objects: []runtime.Object{
				storageClass("class-1", ourName), storageClass("class-2", otherName),
				claim("claim-1", "uid-1-1", c.class, "", func(cl *v1.PersistentVolumeClaim) {
					cl.Spec.VolumeName, cl.CreationTimestamp = "gone", metav1.Now()
				}),
			}})
			sleep(50 * time.Second)
			if events := f.drainEvents(); len(events) > 0 {
				t.Errorf("events within a minute: %q", events)
			}
			sleep(20 * time.Second)
			events := f.drainEvents()
			if len(events) != c.events || c.events > 0 && !strings.Contains(events[0], "PersistentVolume gone does not exist") {
				t.Errorf("events %q, want %d", events, c.events)
			}
			f.deleteClaim("claim-1")
			sleep(time.Hour)
			if events := f.drainEvents(); len(events) > 0 {
				t.Errorf("events after the end of the claim: %q", events)
			}
			nothingRemembered(t, f)
		})
	}
}

type unopened struct{ *sharing }

// Otherwise each node would emit an event on every claim of the cluster.
func TestStartupErrorIsReportedOnOwnClaimsOnly(t *testing.T) {
	on := func(node string) func(*v1.PersistentVolumeClaim) { return annotated(AnnotationSelectedNode, node) }
	for name, wrap := range map[string]func(*stub) Provisioner{
		"shared": func(m *stub) Provisioner {
			return unopened{&sharing{stub: m, asked: map[string][]time.Duration{}, share: func(*v1.PersistentVolumeClaim) (bool, time.Duration, error) {
				panic("asked")
			}}}
		},
		"qualified": func(m *stub) Provisioner {
			m.unwanted = func(c *v1.PersistentVolumeClaim) bool { return c.Annotations[AnnotationSelectedNode] != "me" }
			return &unreadableStub{stub: m, times: 1 << 30}
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			f := newFixture(t, setup{wrap: wrap, noResync: true, objects: []runtime.Object{
				storageClass("class-1", ourName), claim("mine", "uid-m", "class-1", ourName, on("me")),
				claim("theirs", "uid-t", "class-1", ourName, on("them")), claim("open", "uid-o", "class-1", ourName),
			}})
			f.advance(100)
			if events := f.drainEvents(); len(events) != 1 {
				t.Errorf("events %q, want one, for our claim", events)
			}
		})
	}
}

func TestOnlySlowProvisioningIsAnnounced(t *testing.T) {
	for took, want := range map[time.Duration]int{100 * time.Millisecond: 1, 3 * time.Second: 2} {
		synctest.Test(t, func(t *testing.T) {
			m := &stub{provision: func(o VolumeOptions) (*v1.PersistentVolume, ProvisioningState, error) {
				time.Sleep(took)
				return nfsVolume(o), ProvisioningFinished, nil
			}}
			f := newFixture(t, setup{objects: oneClaim(), stub: m, noResync: true})
			f.advance(50)
			events := f.drainEvents()
			if len(events) != want || !strings.Contains(events[want-1], "Normal ProvisioningSucceeded Successfully provisioned volume pvc-uid-1-1") {
				t.Errorf("%v: events %q", took, events)
			}
			if want == 2 && events[0] != `Normal Provisioning External provisioner is provisioning volume for claim "default/claim-1"` {
				t.Errorf("first event %q", events[0])
			}
		})
	}
}
