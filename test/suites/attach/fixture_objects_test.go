//go:build integration

package attach

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

var finalizer = attach.FinalizerName(rig.Driver)

func capacity() *resource.Quantity { return resource.NewQuantity(1<<20, resource.BinarySI) }

// handle returns the ID of the named volume.
func handle(name string) string { return state.VolumeID(name) }

// createVolume creates a volume and a PersistentVolume without a claim.
func (w *world) createVolume(ctx context.Context, t *testing.T, name string, changes ...func(*v1.PersistentVolume)) *v1.PersistentVolume {
	t.Helper()
	if _, err := w.Driver.CreateVolume(ctx, name, 1<<20); err != nil {
		t.Fatal(err)
	}
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeSpec{
			AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimRetain,
			Capacity: v1.ResourceList{v1.ResourceStorage: *capacity()},
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{
				Driver: rig.Driver, VolumeHandle: handle(name),
			}},
		},
	}
	for _, change := range changes {
		change(pv)
	}
	pv, err := w.Client.CoreV1().PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	rig.Must(t, err)
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		if err := w.Client.CoreV1().PersistentVolumes().Delete(ctx, pv.Name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			t.Error(err)
		}
	})
	return pv
}

func (w *world) pv(ctx context.Context, t *testing.T, name string) *v1.PersistentVolume {
	t.Helper()
	pv, err := w.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	rig.Must(t, err)
	return pv
}

// createAttachment creates a VolumeAttachment and deletes it after the test.
func (w *world) createAttachment(ctx context.Context, t *testing.T, name, pv, node string, changes ...func(*storagev1.VolumeAttachment)) *storagev1.VolumeAttachment {
	t.Helper()
	va := rig.VolumeAttachment(name, pv, node)
	for _, change := range changes {
		change(va)
	}
	va, err := w.Client.StorageV1().VolumeAttachments().Create(ctx, va, metav1.CreateOptions{})
	rig.Must(t, err)
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		if err := w.Client.StorageV1().VolumeAttachments().Delete(ctx, name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			t.Error(err)
		}
		w.awaitGone(ctx, t, name)
	})
	return va
}

// attach creates a VolumeAttachment and waits until it is attached.
func (w *world) attach(ctx context.Context, t *testing.T, name, pv, node string) *storagev1.VolumeAttachment {
	t.Helper()
	w.createAttachment(ctx, t, name, pv, node)
	return w.awaitAttached(ctx, t, name)
}

func (w *world) awaitAttached(ctx context.Context, t *testing.T, name string) (va *storagev1.VolumeAttachment) {
	t.Helper()
	w.MustAwait(ctx, t, name+" is attached", func() bool {
		va = w.AttachmentNamed(name)
		return va != nil && va.Status.Attached
	})
	return va
}

// status returns a VolumeAttachment's status, which is empty if the object does not exist.
func (w *world) status(name string) (status storagev1.VolumeAttachmentStatus) {
	if va := w.AttachmentNamed(name); va != nil {
		status = va.Status
	}
	return status
}

func errorContains(e *storagev1.VolumeError, text string) bool {
	return e != nil && strings.Contains(e.Message, text)
}

// deleteAttachment deletes a VolumeAttachment and does not wait.
func (w *world) deleteAttachment(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	rig.Must(t, w.Client.StorageV1().VolumeAttachments().Delete(ctx, name, metav1.DeleteOptions{}))
}

func (w *world) awaitGone(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	var va *storagev1.VolumeAttachment
	if err := w.Await(ctx, name+" is gone", func() bool { va = w.AttachmentNamed(name); return va == nil }); err != nil {
		t.Errorf("%v: finalizers %v, detachError %v", err, va.Finalizers, va.Status.DetachError)
	}
}

// removeFinalizers removes all finalizers from a "pv" or a "va".
func (w *world) removeFinalizers(ctx context.Context, t *testing.T, what, name string) {
	t.Helper()
	patch, none := []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{}
	var err error
	if what == "pv" {
		_, err = w.Client.CoreV1().PersistentVolumes().Patch(ctx, name, types.MergePatchType, patch, none)
	} else {
		_, err = w.Client.StorageV1().VolumeAttachments().Patch(ctx, name, types.MergePatchType, patch, none)
	}
	rig.Must(t, err)
}

// inject injects a driver fault until clear is called or the test ends.
func (w *world) inject(ctx context.Context, t *testing.T, f simctl.Fault) (id string, clear func()) {
	t.Helper()
	id, err := w.Driver.Inject(ctx, f)
	rig.Must(t, err)
	clear = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		rig.Check(t, w.Driver.Clear(ctx, id))
	})
	t.Cleanup(clear)
	return id, clear
}

func (w *world) awaitHits(ctx context.Context, t *testing.T, id string, n int) {
	t.Helper()
	if _, err := w.Driver.AwaitHits(ctx, id, n); err != nil {
		t.Fatal(err)
	}
}

// awaitResyncs waits for n more ListVolumes calls, which gives ha-sidecar time to resync and a hot loop time to
// show.
func (w *world) awaitResyncs(ctx context.Context, t *testing.T, n int) {
	t.Helper()
	began := time.Now()
	w.MustAwait(ctx, t, "the driver was asked for its list", func() bool {
		later := slices.DeleteFunc(w.proxy.callsFor(list, ""), func(c call) bool { return c.Began.Before(began) || c.Ended.IsZero() })
		return len(later) >= n
	})
}

// writes logs and returns ha-sidecar's write requests for an object, including failed ones.
func (w *world) writes(t *testing.T, resource, name string) (all []call) {
	t.Helper()
	requests, err := w.Requests()
	rig.Must(t, err)
	for _, q := range requests {
		if q.Resource == resource && q.Name == name && q.IsWrite() {
			t.Logf("%s %s %s %s: %d", q.Begun.Format(time.StampMicro), q.Verb, name, q.Subresource, q.Code)
			c := call{Method: q.Verb, Began: q.Begun, Ended: q.Ended}
			if q.Code >= 300 {
				c.Code = codes.Unknown
			}
			all = append(all, c)
		}
	}
	return all
}

// published returns the nodes to which the volume is published.
func (w *world) published(ctx context.Context, t *testing.T, volume string) (nodes []string) {
	t.Helper()
	all, err := w.Driver.Publications(ctx)
	rig.Must(t, err)
	for _, p := range all {
		if p.Volume == volume {
			nodes = append(nodes, p.Node)
		}
	}
	return nodes
}

// wantBackoff checks that the delay between calls doubles up to retryMax, with 20% tolerance.
func wantBackoff(t *testing.T, calls []call) {
	t.Helper()
	least := retryStart
	for i := 1; i < len(calls); i++ {
		if pause := calls[i].Began.Sub(calls[i-1].Ended); pause < least*4/5 {
			t.Errorf("attempt %d came %v after the one before, want at least %v", i+1, pause, least*4/5)
		}
		least = min(2*least, retryMax)
	}
}

// requestsSince returns ha-sidecar's requests from the given time on, excluding watches.
func (w *world) requestsSince(t *testing.T, began time.Time) (found []rig.Request) {
	t.Helper()
	all, err := w.Requests()
	rig.Must(t, err)
	for _, q := range all {
		if !q.Begun.Before(began) && q.Verb != "watch" {
			found = append(found, q)
		}
	}
	return found
}
