package attach

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2/ktesting"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// A Node's hold ends with the Node, even if the informer only delivers a tombstone.
func TestHeldNodeGoesUnwatched(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.hold("n1", "h-a")
	r.api.PrependWatchReactor("nodes", func(clienttesting.Action) (bool, watch.Interface, error) {
		return true, watch.NewFake(), nil
	})
	r.test(t, func(t *testing.T) {
		r.attach("va", "a", "n1")
		wantAttached(t, r, "va", false)
		obj, _, err := r.c.nodeInformer.GetStore().GetByKey("n1")
		must(err)
		fakeapi.Delete[v1.Node](r.api, "", "n1")
		must(r.c.nodeInformer.GetStore().Delete(obj))
		kube.OnChange(r.c.onNodeChange).OnDelete(cache.DeletedFinalStateUnknown{Key: "n1", Obj: obj})
		r.advance(time.Second)
		wantAttached(t, r, "va", true)
	})
}

// A second VolumeAttachment of a published volume also waits for the node's hold.
func TestHoldIsLiftedForTheSecondOne(t *testing.T) {
	second := rwoWithHandle("b", "h-a")
	d := newFakeDriver("h-a")
	d.alter("publish", "h-a", "id-n1")
	r := newFixture(d, rwo("a"), second, node("n1"), published("va1", "a", "n1", true))
	r.hold("n1", "h-a")
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va2", "b", "n1"))
		r.advance(time.Minute)
		wantAttached(t, r, "va2", false)
		r.hold("n1")
		r.advance(time.Second)
		wantAttached(t, r, "va2", true)
	})
}

// A key that waits for another node's call is woken even if that node's state stays Refused.
func TestRefusedAgain(t *testing.T) {
	for method, calls := range map[string]int{"publish": 2, "unpublish": 1} {
		t.Run(method, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"), node("n2"))
			r.driver.setFunc(func(_, _, id string) behaviour {
				if id == "id-n1" {
					return behaviour{err: errRefused, takes: 2 * time.Second}
				}
				return healthy
			})
			r.test(t, func(t *testing.T) {
				r.api.Add(va("va1", "a", "n1"))
				r.advance(2500 * time.Millisecond) // refused once
				if method == "unpublish" {
					r.deleteVA("va1")
				}
				for r.driver.count(method) < calls {
					r.advance(100 * time.Millisecond)
				}
				r.api.Add(va("va2", "a", "n2"))
				r.advance(30 * time.Second)
				wantAttached(t, r, "va2", true)
			})
		})
	}
}

// The node plugin registers late: its CSINode ends the backoff.
func TestEA102_CSINodeAppears(t *testing.T) {
	r := newFixture(newFakeDriver(), rwo("a"))
	r.test(t, func(t *testing.T) {
		r.api.Add(va("va", "a", "n1"))
		r.advance(time.Hour)
		wantError(t, wantAttached(t, r, "va", false).Status.AttachError, "CSINode n1")
		if f := r.va("va").Finalizers; len(f) > 0 {
			t.Errorf("finalizers %v before there is a node ID", f)
		}
		r.api.Add(csiNode("n1", "id-n1"))
		r.advance(10 * time.Millisecond)
		wantAttached(t, r, "va", true)
	})
}

// No error is reported before the CSINode informer has synced.
func TestEA102_KK71052_CSINodesComeLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(newFakeDriver(), rwo("a"), node("n1"), va("va", "a", "n1"))
		ctx, cancel := context.WithCancel(t.Context())
		factory := fakeapi.NewInformers(r.api)
		c, err := New(Config{DriverName: testDriver, Driver: r.driver, Client: r.api, Informers: factory, Recorder: r.events})
		if err != nil {
			t.Fatal(err)
		}
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		for _, inf := range []cache.SharedIndexInformer{c.vaInformer, c.pvInformer, c.nodeInformer} {
			running.Go(func() { inf.Run(ctx.Done()) })
		}
		running.Go(func() { must(c.Run(ctx)) })
		r.advance(time.Hour)
		if e := wantAttached(t, r, "va", false).Status.AttachError; e != nil {
			t.Errorf("attachError %v", e)
		}
		running.Go(func() { c.csiNodeInformer.Run(ctx.Done()) })
		r.advance(time.Minute)
		wantAttached(t, r, "va", true)
		if reported := r.drainEvents(); len(reported) > 0 {
			t.Errorf("events %q", reported)
		}
	})
}

// EA682: VolumeAttachments of other drivers cause no logs or events.
func TestEA682_ForeignAttachments(t *testing.T) {
	logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true), ktesting.Verbosity(4)))
	objs := objects(node("n1"))
	for i := range 1000 {
		foreign := va(fmt.Sprint("va", i), "none", "n1")
		foreign.Spec.Attacher = "csi.example.org"
		objs = append(objs, foreign)
	}
	r := newFixture(newFakeDriver(), objs)
	r.logger = logger
	r.test(t, func(t *testing.T) {
		r.advance(time.Minute)
		r.deleteVA("va1")
		r.advance(time.Minute)
		if n := strings.Count(logger.GetSink().(ktesting.Underlier).GetBuffer().String(), "\n"); n > 5 {
			t.Errorf("%d lines in the log", n)
		}
		if len(r.c.ledger.refs) > 0 || len(r.drainEvents()) > 0 {
			t.Error("they are taken for ours")
		}
	})
}

// external-attacher left va1 attached without a recorded handle. The event of va2 arrives before that of
// their PersistentVolume.
func TestPersistentVolumeComesLate(t *testing.T) {
	d := newFakeDriver("h-a")
	d.alter("publish", "h-a", "id-n1")
	r := newFixture(d, published("va1", "a", "n1", true), node("n1"), node("n2"))
	r.api.PrependWatchReactor("persistentvolumes", func(clienttesting.Action) (bool, watch.Interface, error) {
		return true, watch.NewFake(), nil
	})
	r.test(t, func(t *testing.T) {
		r.advance(time.Minute)
		r.api.Add(rwo("a"))
		must(r.c.pvInformer.GetStore().Add(r.pv("a")))
		r.api.Add(va("va2", "a", "n2"))
		r.advance(10 * time.Second)
		wantAttached(t, r, "va1", true)
		wantAttached(t, r, "va2", false)
		wantCalls(t, r)
	})
}

// After a relist, a recreated VolumeAttachment arrives as an update. Its predecessor must not keep
// the volume published.
func TestRecreatedAttachmentReplacesItsPredecessor(t *testing.T) {
	r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
	r.test(t, func(t *testing.T) {
		r.mustAttach(t, "va", "a", "n1")
		fakeapi.Edit(r.api, "", "va", func(a *storagev1.VolumeAttachment) {
			*a = *va("va", "a", "n1")
			a.UID = "recreated"
		})
		r.advance(time.Second)
		wantAttached(t, r, "va", true)
		wantCalls(t, r, "publish h-a id-n1")
		r.mustDetach(t, "va")
		wantPublished(t, r, "h-a", "id-n1", false)
	})
}
