package networkfence

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/fakeapi"
)

const driverName = "sim.example.com"

// fixture is a node with volumes, and a driver that logs each call and whether the Node had its record
// by then.
type fixture struct {
	t      *testing.T
	client *fakeapi.Server
	events *record.FakeRecorder
	fencer *Fencer

	mu    sync.Mutex
	calls []string
	err   error
	// block holds up every call until it is closed.
	block chan struct{}
}

func (f *fixture) call(what string, cidrs []string, parameters, secrets map[string]string) error {
	if f.block != nil {
		<-f.block
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	recorded := "not recorded"
	if node := f.node(); node != nil && strings.Contains(node.Annotations[volume.NetworkFenceKey(driverName)], cidrs[0]) {
		recorded = "recorded"
	}
	f.calls = append(f.calls, fmt.Sprint(what, " ", cidrs, parameters, secrets, " ", recorded))
	return f.err
}

func (f *fixture) FenceNetwork(_ context.Context, cidrs []string, parameters, secrets map[string]string) error {
	return f.call("fence", cidrs, parameters, secrets)
}

func (f *fixture) UnfenceNetwork(_ context.Context, cidrs []string, parameters, secrets map[string]string) error {
	return f.call("unfence", cidrs, parameters, secrets)
}

func (f *fixture) node() *v1.Node { return fakeapi.Get[v1.Node](f.client, "", "n1") }

func (f *fixture) changeNode(change func(*v1.Node)) { fakeapi.Edit(f.client, "", "n1", change) }

func (f *fixture) mustFence(pv string) {
	f.t.Helper()
	if err := f.fencer.Fence(f.t.Context(), attachment(pv)); err != nil {
		f.t.Fatalf("Fence(%s) = %v", pv, err)
	}
}

func ready(status v1.ConditionStatus) func(*v1.Node) {
	return func(node *v1.Node) { node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: status}} }
}

func attachment(pv string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{Spec: storagev1.VolumeAttachmentSpec{
		Attacher: driverName, NodeName: "n1", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv},
	}}
}

func persistentVolume(name, driver, cluster string) *v1.PersistentVolume {
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name, VolumeAttributes: map[string]string{"clusterID": cluster},
		ControllerExpandSecretRef: &v1.SecretReference{Namespace: "storage", Name: "admin"}}
	return pv
}

// run runs a test with a failed node. The hold-off is one minute.
func run(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
		node.Status.Addresses = []v1.NodeAddress{{Type: v1.NodeInternalIP, Address: "10.0.0.1"}}
		ready(v1.ConditionUnknown)(node)
		f := &fixture{t: t, events: record.NewFakeRecorder(10), client: fakeapi.New(node,
			persistentVolume("a", driverName, "one"), persistentVolume("b", driverName, "one"), persistentVolume("c", driverName, "two"),
			persistentVolume("other", "other.example.com", "one"), persistentVolume("nowhere", driverName, ""),
			&v1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "storage", Name: "admin"}, Data: map[string][]byte{"key": []byte("k")}})}
		factory := informers.NewSharedInformerFactory(f.client, 0)
		var err error
		f.fencer, err = New(Config{
			DriverName: driverName, Driver: f, Client: f.client, Informers: factory, Recorder: f.events,
			IsLeader: func() bool { return true }, HoldOff: time.Minute,
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		factory.Start(ctx.Done())
		ended := make(chan error, 1)
		go func() { ended <- f.fencer.Run(ctx) }()
		synctest.Wait()
		test(f)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		factory.Shutdown()
	})
}

func (f *fixture) wantCalls(want ...string) {
	f.t.Helper()
	if diff := cmp.Diff(want, f.calls); diff != "" {
		f.t.Errorf("calls of the driver (-want +got):\n%s", diff)
	}
}

// A fence is recorded before the call, and lifted as recorded even if the node's address has changed
// and its volumes are gone.
func TestFenceIsRecordedAndLifted(t *testing.T) {
	run(t, func(f *fixture) {
		for _, pv := range []string{"a", "c"} {
			f.mustFence(pv)
		}
		f.changeNode(func(node *v1.Node) {
			node.Status.Addresses[0].Address = "10.0.0.2"
			ready(v1.ConditionTrue)(node)
		})
		for _, pv := range []string{"a", "c"} {
			fakeapi.Delete[v1.PersistentVolume](f.client, "", pv)
		}
		if err := f.fencer.Unfence(f.t.Context(), "n1"); err != nil {
			f.t.Fatal(err)
		}
		f.wantCalls(
			"fence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded", "fence [10.0.0.1/32] map[clusterID:two] map[key:k] recorded",
			"unfence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded", "unfence [10.0.0.1/32] map[clusterID:two] map[key:k] recorded",
		)
	})
}

func TestFenceIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		pv     string
		change func(f *fixture)
		want   string
	}{
		"the node is Ready":              {pv: "a", change: func(f *fixture) { f.changeNode(ready(v1.ConditionTrue)) }, want: "is Ready"},
		"the cluster is not known":       {pv: "nowhere", want: "volumeAttributes.clusterID"},
		"the volume is another driver's": {pv: "other", want: "not a volume of"},
		"the volume is gone":             {pv: "deleted", want: "to know its storage cluster"},
		"the node is gone": {pv: "a", change: func(f *fixture) {
			fakeapi.Delete[v1.Node](f.client, "", "n1")
		}, want: "was deleted"},
		"the secret is gone": {pv: "a", change: func(f *fixture) {
			fakeapi.Delete[v1.Secret](f.client, "storage", "admin")
		}, want: "secret storage/admin"},
		"the record cannot be read": {pv: "a", change: func(f *fixture) {
			f.changeNode(func(node *v1.Node) {
				node.Annotations = map[string]string{volume.NetworkFenceKey(driverName): "{"}
			})
		}, want: "remove the annotation"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				if c.change != nil {
					c.change(f)
				}
				if err := f.fencer.Fence(f.t.Context(), attachment(c.pv)); err == nil || !strings.Contains(err.Error(), c.want) {
					f.t.Errorf("Fence() = %v, want an error with %q", err, c.want)
				}
				f.wantCalls()
				if node := f.node(); node != nil && strings.Contains(node.Annotations[volume.NetworkFenceKey(driverName)], "10.0.0.1") {
					f.t.Error("a fence is recorded")
				}
			})
		})
	}
}

// A node whose Lease has expired may still be Ready.
func TestFenceOfANodeThatFailedByItsLease(t *testing.T) {
	run(t, func(f *fixture) {
		f.changeNode(ready(v1.ConditionTrue))
		f.fencer.cfg.NodeFailed = func(context.Context, string) (bool, error) { return true, nil }
		if err := f.fencer.Fence(f.t.Context(), attachment("a")); err != nil || len(f.calls) != 1 {
			f.t.Errorf("Fence() = %v, calls %v", err, f.calls)
		}
	})
}

// A fence that was begun is finished though the node is Ready again: it may be in force.
func TestFenceIsFinished(t *testing.T) {
	run(t, func(f *fixture) {
		f.err = errors.New("no answer")
		if err := f.fencer.Fence(f.t.Context(), attachment("a")); !errors.Is(err, f.err) {
			f.t.Fatalf("Fence() = %v", err)
		}
		f.err = nil
		f.changeNode(ready(v1.ConditionTrue))
		if err := f.fencer.Fence(f.t.Context(), attachment("a")); err != nil || len(f.calls) != 2 {
			f.t.Errorf("Fence() = %v, calls %v", err, f.calls)
		}
		f.err = errors.New("no answer")
		if err := f.fencer.Unfence(f.t.Context(), "n1"); !errors.Is(err, f.err) {
			f.t.Errorf("Unfence() = %v", err)
		}
	})
}

// Concurrent fences for one storage cluster share a call.
func TestVolumesShareACall(t *testing.T) {
	run(t, func(f *fixture) {
		f.block = make(chan struct{})
		errs := make(chan error, 2)
		for _, pv := range []string{"a", "b"} {
			go func() { errs <- f.fencer.Fence(f.t.Context(), attachment(pv)) }()
		}
		synctest.Wait()
		close(f.block)
		if err := errors.Join(<-errs, <-errs); err != nil {
			f.t.Fatal(err)
		}
		f.wantCalls("fence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded")
	})
}

// An earlier leader's call could undo ours, but only on a node that has a record.
func TestCallsOfAnEarlierLeaderAreAwaited(t *testing.T) {
	run(t, func(f *fixture) {
		began := time.Now()
		for i, c := range []struct {
			do   func() error
			want time.Duration
		}{
			{func() error { return f.fencer.Unfence(f.t.Context(), "n1") }, 0},
			{func() error { return f.fencer.Fence(f.t.Context(), attachment("a")) }, 0},
			{func() error { return f.fencer.Fence(f.t.Context(), attachment("a")) }, time.Minute},
			{func() error { return f.fencer.Unfence(f.t.Context(), "n1") }, time.Minute},
		} {
			if err := c.do(); err != nil || time.Since(began) != c.want {
				f.t.Errorf("%d: %v after %v, want %v", i, err, time.Since(began), c.want)
			}
		}
	})
}

func TestDeletedNodeIsReported(t *testing.T) {
	for fenced, want := range map[bool]string{true: "Warning DeletedWhileFenced", false: ""} {
		run(t, func(f *fixture) {
			if fenced {
				f.mustFence("a")
				synctest.Wait()
			}
			fakeapi.Delete[v1.Node](f.client, "", "n1")
			synctest.Wait()
			var got string
			select {
			case got = <-f.events.Events:
			default:
			}
			if !strings.HasPrefix(got, want) || fenced != strings.Contains(got, "10.0.0.1/32") {
				f.t.Errorf("fenced=%v: event %q, want %q", fenced, got, want)
			}
			if err := f.fencer.Unfence(f.t.Context(), "n1"); err != nil {
				f.t.Errorf("Unfence() = %v", err)
			}
		})
	}
}

// The kubelet, or another fence, may have changed the Node since it was read.
func TestRecordIsWrittenOnWhatWasRead(t *testing.T) {
	run(t, func(f *fixture) {
		conflicts := 2
		f.client.PrependReactor("patch", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			conflicts--
			return conflicts >= 0, nil, apierrors.NewConflict(v1.Resource("nodes"), "n1", errors.New("changed"))
		})
		f.mustFence("a")
		f.wantCalls("fence [10.0.0.1/32] map[clusterID:one] map[key:k] recorded")
	})
}
