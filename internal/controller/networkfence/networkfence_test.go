package networkfence

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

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
		"the node is Ready":              {pv: "a", change: func(f *fixture) { f.changeNode(ready(v1.ConditionTrue)) }, want: "responds"},
		"its kubelet reports not Ready":  {pv: "a", change: func(f *fixture) { f.changeNode(ready(v1.ConditionFalse)) }, want: "responds"},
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
				f.wantRefusal(c.pv, c.want)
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
		began := time.Now().Add(-time.Second)
		for i, c := range []struct {
			do   func() error
			want time.Duration
		}{
			{func() error { return f.fencer.Unfence(f.t.Context(), "n1") }, time.Second},
			{func() error { return f.fencer.Fence(f.t.Context(), attachment("a")) }, time.Second},
			{func() error { return f.fencer.Fence(f.t.Context(), attachment("a")) }, time.Minute},
			{func() error { return f.fencer.Unfence(f.t.Context(), "n1") }, time.Minute},
		} {
			// A write that conflicts with the Fencer's own reconcile is retried after milliseconds.
			if err := c.do(); err != nil || time.Since(began).Truncate(time.Second) != c.want {
				f.t.Errorf("%d: %v after %v, want %v", i, err, time.Since(began), c.want)
			}
		}
	})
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
