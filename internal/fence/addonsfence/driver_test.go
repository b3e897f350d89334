package addonsfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	dynamicfake "k8s.io/client-go/dynamic/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

var rbd, cephFS = fenceFor("rbd"), fenceFor("cephfs")

func fenceFor(driver string) volume.NetworkFence {
	return volume.NetworkFence{Driver: driver, CIDRs: []string{"10.0.0.1/32"}, Parameters: map[string]string{"clusterID": "one"}, Secret: &v1.SecretReference{Name: "admin"}}
}

// world has the objects, a controller that handles them like that of csi-addons, and one blocklist for all drivers.
type world struct {
	*Driver
	t   *testing.T
	api *dynamicfake.FakeDynamicClient

	lock    sync.Mutex
	objects []*object
	// inFlight has the calls to the storage, by the name of their object.
	inFlight      map[string]*storageCall
	latency       map[state]time.Duration
	dead, failing bool
	blockedAt     time.Time
	// writesLeft counts down to the write after which the leader dies.
	writesLeft int
}

// storageCall asks for the state that its object had when the call began.
type storageCall struct {
	state state
	ends  time.Time
}

func run(t *testing.T, test func(*world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, inFlight: map[string]*storageCall{}, latency: map[state]time.Duration{fenced: time.Second, unfenced: 5 * time.Second}}
		w.api = dynamicfake.NewSimpleDynamicClientWithCustomListKinds(runtime.NewScheme(),
			map[schema.GroupVersionResource]string{Fences: "NetworkFenceList", Classes: "NetworkFenceClassList"})
		w.api.PrependReactor("*", Fences.Resource, w.serve)
		w.newLeader()
		go func() {
			for pause(t.Context(), 70*time.Millisecond) == nil {
				w.do(w.reconcile)
			}
		}()
		test(w)
	})
}

func (w *world) newLeader() { w.Driver = New(w.api, "cluster") }

func (w *world) do(f func()) {
	w.lock.Lock()
	defer w.lock.Unlock()
	f()
}

func (w *world) serve(action clienttesting.Action) (_ bool, _ runtime.Object, err error) {
	w.lock.Lock()
	defer w.lock.Unlock()
	named := func(name string) *object {
		return w.objects[slices.IndexFunc(w.objects, func(o *object) bool { return o.Name == name })]
	}
	switch a := action.(type) {
	case clienttesting.ListActionImpl:
		all := &unstructured.UnstructuredList{}
		for _, o := range w.objects {
			content, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(o)
			all.Items = append(all.Items, unstructured.Unstructured{Object: content})
		}
		return true, all, nil
	case clienttesting.CreateActionImpl:
		o := &object{}
		err = runtime.DefaultUnstructuredConverter.FromUnstructured(a.Object.(*unstructured.Unstructured).Object, o)
		w.objects = append(w.objects, o)
	case clienttesting.PatchActionImpl:
		named(a.Name).Spec.State = unfenced
	case clienttesting.DeleteActionImpl:
		named(a.Name).DeletionTimestamp = new(metav1.Now())
	}
	if w.writesLeft--; w.writesLeft == 0 {
		err = errors.New("the leader is killed")
	}
	return true, &unstructured.Unstructured{}, err
}

func (w *world) reconcile() {
	if w.dead {
		return
	}
	w.objects = slices.DeleteFunc(w.objects, func(o *object) bool { return o.isDeleted() && w.inFlight[o.Name] == nil })
	for _, o := range w.objects {
		switch call := w.inFlight[o.Name]; {
		case o.Status.Message == successMessages[o.Spec.State], call != nil && time.Now().Before(call.ends):
		case w.failing:
			o.Status.Result, o.Status.Message = "Failed", "access denied"
		case call == nil:
			w.inFlight[o.Name] = &storageCall{o.Spec.State, time.Now().Add(w.latency[o.Spec.State])}
		default:
			delete(w.inFlight, o.Name)
			o.Status.Result, o.Status.Message = "Succeeded", successMessages[call.state]
			if call.state == unfenced {
				w.blockedAt = time.Time{}
			} else if w.blockedAt.IsZero() {
				w.blockedAt = time.Now().Add(500 * time.Millisecond)
			}
		}
	}
}

type call func(context.Context, volume.NetworkFence) error

func (w *world) try(c call, fences ...volume.NetworkFence) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
	defer cancel()
	for _, f := range fences {
		if err := c(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// must makes calls, and checks the blocklist both at once and a minute later.
func (w *world) must(c call, blocked bool, fences ...volume.NetworkFence) {
	w.t.Helper()
	if err := w.try(c, fences...); err != nil {
		w.t.Fatal(err)
	}
	for _, after := range []time.Duration{0, time.Minute} {
		time.Sleep(after)
		w.do(func() {
			if is := !w.blockedAt.IsZero() && time.Now().After(w.blockedAt); is != blocked {
				w.t.Errorf("%v after the call, the address is blocked: %t", after, is)
			}
		})
	}
}

func (w *world) wantObjects(n int) {
	w.t.Helper()
	w.do(func() {
		if len(w.objects) != n {
			w.t.Errorf("%d objects, want %d", len(w.objects), n)
		}
	})
}

func (w *world) wantError(err error, text string) {
	w.t.Helper()
	if !strings.Contains(fmt.Sprint(err), text) {
		w.t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestFenceAndLift(t *testing.T) {
	run(t, func(w *world) {
		w.must(w.Fence, true, rbd, rbd)
		w.wantObjects(1)
		w.must(w.Unfence, false, rbd)
		w.wantObjects(0)
	})
}

func TestLeaderIsKilledAtEveryWrite(t *testing.T) {
	for _, fencesAgain := range []bool{false, true} {
		for write, killed := 1, true; killed; write++ {
			run(t, func(w *world) {
				w.must(w.Fence, true, rbd)
				w.newLeader()
				w.writesLeft = write
				killed = w.try(w.Fence, rbd, cephFS) != nil || w.try(w.Unfence, rbd, cephFS) != nil
				w.writesLeft = 0
				if w.newLeader(); fencesAgain {
					w.must(w.Fence, true, cephFS)
				}
				w.must(w.Unfence, false, rbd, cephFS)
				w.wantObjects(0)
			})
		}
	}
}

func TestOldSuccessIsNoProof(t *testing.T) {
	run(t, func(w *world) {
		w.must(w.Fence, true, rbd, cephFS)
		w.must(w.Unfence, false, rbd)
		w.must(w.Fence, true, cephFS)
		time.Sleep(trustedFor)
		w.do(func() { w.blockedAt = time.Time{} }) // by hand
		w.must(w.Fence, true, cephFS)
	})
}

func TestControllerIsDeadOrFails(t *testing.T) {
	for text, dead := range map[string]bool{"has not handled NetworkFence ha-sidecar-": true, "access denied": false} {
		run(t, func(w *world) {
			for i, c := range []call{w.Fence, w.Unfence} {
				w.do(func() { w.dead, w.failing = dead, true })
				w.wantError(w.try(c, rbd), text)
				w.do(func() { w.dead, w.failing = false, false })
				w.must(c, i == 0, rbd)
			}
			w.wantObjects(0)
		})
	}
}

func TestFenceWaitsForTheControllersOwnRetry(t *testing.T) {
	run(t, func(w *world) {
		w.do(func() { w.failing = true })
		time.AfterFunc(10*time.Second, func() { w.do(func() { w.failing = false }) })
		w.must(w.Fence, true, rbd)
		w.wantObjects(1)
	})
}

func TestAnswerThatOutlastsACallCounts(t *testing.T) {
	run(t, func(w *world) {
		w.do(func() { w.latency[fenced] = 90 * time.Second })
		w.wantError(w.try(w.Fence, rbd), "has not handled")
		w.must(w.Fence, true, rbd)
	})
}

func TestLateFenceDoesNotOvertakeTheLift(t *testing.T) {
	run(t, func(w *world) {
		w.do(func() { w.latency[fenced] = 150 * time.Second })
		w.wantError(w.try(w.Fence, rbd), "has not handled")
		w.do(func() { w.latency[fenced] = 0 })
		w.newLeader()
		w.must(w.Fence, true, rbd)
		w.must(w.Unfence, false, rbd)
	})
}

func TestFenceIsLiftedThoughItsObjectWasDeleted(t *testing.T) {
	run(t, func(w *world) {
		w.must(w.Fence, true, rbd)
		w.do(func() { w.objects = nil })
		w.must(w.Unfence, false, rbd)
	})
}

func TestUnfencedObjectOfAnotherOwnerIsInTheWay(t *testing.T) {
	run(t, func(w *world) {
		w.do(func() {
			w.objects = []*object{{ObjectMeta: metav1.ObjectMeta{Name: "old"}, Spec: spec{State: unfenced, CIDRs: []string{"10.0.0.0/24"}}}}
		})
		w.wantError(errors.Join(w.Refresh(w.t.Context()), w.Check(rbd)), "old says Unfenced")
		w.wantError(w.try(w.Fence, rbd), "old says Unfenced")
		w.wantObjects(1)
	})
}

func TestMissingCRDIsKnownBeforehand(t *testing.T) {
	run(t, func(w *world) {
		w.api.PrependReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewNotFound(Fences.GroupResource(), "")
		})
		w.wantError(errors.Join(w.Refresh(w.t.Context()), w.Check(rbd)), "install kubernetes-csi-addons")
	})
}

func TestSecretComesFromTheClassOfTheStorage(t *testing.T) {
	for _, tc := range []struct {
		driver, cluster string
		matches         bool
	}{{"rbd", "one", true}, {"rbd", "two", false}, {"cephfs", "one", false}} {
		var c class
		c.Spec.Provisioner, c.Spec.Parameters = tc.driver, map[string]string{"clusterID": tc.cluster, secretNameKey: "fencer"}
		if f, _ := withClass(rbd, []class{c}); (f.Secret.Name == "fencer") != tc.matches || len(f.Parameters) != 1 {
			t.Errorf("%v: the fence is %+v", tc, f)
		}
		bare := rbd
		bare.Secret = nil
		if _, err := withClass(bare, []class{c}); (err == nil) != tc.matches {
			t.Errorf("%v: without a secret of the volume: %v", tc, err)
		}
	}
}
