//go:build integration

package killpoints

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	className = "provisioned"
	// delayedClassName is a WaitForFirstConsumer class.
	delayedClassName = "provisioned-later"
	// retainedClassName has the policy Retain.
	retainedClassName = "provisioned-retained"
	// provisionedPrefix begins the names of volumes that are provisioned.
	provisionedPrefix = "pvc-"
	journalPrefix     = "ha-sidecar-journal-"
	policyDelete      = `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`
)

// provisionRequests are the journal writes, PersistentVolume writes and driver calls.
var provisionRequests = []string{
	"post configmaps", "put configmaps", "post persistentvolumes", "patch persistentvolumes", "delete persistentvolumes",
	"CreateVolume", "DeleteVolume",
}

// oneZone enables topology, which rescheduling requires, while keeping all volumes accessible from all
// nodes.
var oneZone = map[string]map[string]string{
	"node-1": {"example.com/zone": "a"}, "node-2": {"example.com/zone": "a"}, "node-3": {"example.com/zone": "a"},
}

func (w *world) newClasses(ctx context.Context) error {
	_, err := w.NewClass(ctx, className, nil)
	_, laterErr := w.NewClass(ctx, delayedClassName, func(class *storagev1.StorageClass) {
		class.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
	})
	_, retainedErr := w.NewClass(ctx, retainedClassName, func(class *storagev1.StorageClass) {
		class.ReclaimPolicy = new(v1.PersistentVolumeReclaimRetain)
	})
	return errors.Join(err, laterErr, retainedErr)
}

// provisionAndDelete takes a claim through its life cycle. The claim may be deleted concurrently.
func provisionAndDelete(ctx context.Context, t *testing.T, w *world, name string) {
	claim := w.createClaim(ctx, t, name, className, nil)
	w.awaitBound(ctx, t, name)
	w.deleteAll(ctx, t, claim)
}

// provisionAndRetain checks W8: the volume, if there is one, outlives its claim until a user changes the policy.
func provisionAndRetain(ctx context.Context, t *testing.T, w *world, name string) {
	claim := w.createClaim(ctx, t, name, retainedClassName, nil)
	w.awaitBound(ctx, t, name)
	rig.Must(t, deleteClaim(ctx, w, name))
	w.MustAwait(ctx, t, "the journal is empty", func() bool { return w.journalIsEmpty(ctx) })
	ledger, err := w.Driver.Ledger(ctx)
	rig.Must(t, err)
	if slices.ContainsFunc(ledger, func(e state.Entry) bool { return e.Name == volumeName(claim) && e.Op == state.OpCreate }) {
		pvs := w.Client.CoreV1().PersistentVolumes()
		w.MustAwait(ctx, t, "a Released PersistentVolume retains the volume", func() bool {
			pv, err := pvs.Get(ctx, volumeName(claim), metav1.GetOptions{})
			return err == nil && pv.Status.Phase == v1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimRetain
		})
		rig.Must(t, w.checkVolumes(ctx))
		_, err = pvs.Patch(ctx, volumeName(claim), types.MergePatchType, []byte(policyDelete), metav1.PatchOptions{})
		rig.Must(t, err)
	}
	w.deleteAll(ctx, t, claim)
}

// reschedule selects a node without capacity and then, standing in for the scheduler, another one.
func reschedule(ctx context.Context, t *testing.T, w *world, name string) {
	claim := w.createClaim(ctx, t, name, delayedClassName, nil)
	full, err := w.Driver.Inject(ctx, simctl.Fault{Method: "CreateVolume", Volume: volumeName(claim), Code: codes.ResourceExhausted})
	rig.Must(t, err)
	w.selectNode(ctx, t, name, "node-1")
	w.MustAwait(ctx, t, "another node is asked for", func() bool {
		now, err := w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Get(ctx, name, metav1.GetOptions{})
		return err == nil && now.Annotations[provisioner.AnnotationSelectedNode] == ""
	})
	rig.Must(t, w.Driver.Clear(ctx, full))
	w.selectNode(ctx, t, name, "node-2")
	w.awaitBound(ctx, t, name)
	w.deleteAll(ctx, t, claim)
}

func (w *world) createClaim(ctx context.Context, t *testing.T, name, class string, change func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	t.Helper()
	claim, err := w.NewClaim(ctx, name, class, change)
	rig.Must(t, err)
	return claim
}

// volumeName is the name of a claim's volume at the driver, and of its
// PersistentVolume.
func volumeName(claim *v1.PersistentVolumeClaim) string { return provisionedPrefix + string(claim.UID) }

func (w *world) selectNode(ctx context.Context, t *testing.T, claim, node string) {
	t.Helper()
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, provisioner.AnnotationSelectedNode, node)
	if _, err := w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Patch(ctx, claim, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
}

// awaitBound waits until the claim is bound or deleted.
func (w *world) awaitBound(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	w.MustAwait(ctx, t, name+" is bound", func() bool {
		now, err := w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Get(ctx, name, metav1.GetOptions{})
		return apierrors.IsNotFound(err) || err == nil && now.Status.Phase == v1.ClaimBound
	})
}

// deleteAll deletes a claim and waits until nothing is left of it.
func (w *world) deleteAll(ctx context.Context, t *testing.T, claim *v1.PersistentVolumeClaim) {
	t.Helper()
	bound := w.boundVolume(ctx, claim)
	rig.Must(t, deleteClaim(ctx, w, claim.Name))
	w.MustAwait(ctx, t, "volume, PersistentVolume and journal of "+claim.Name+" are gone", func() bool {
		pv, err := w.Client.CoreV1().PersistentVolumes().Get(ctx, volumeName(claim), metav1.GetOptions{})
		if err == nil && pv.Spec.PersistentVolumeReclaimPolicy == v1.PersistentVolumeReclaimRetain && pv.UID != bound {
			// Only the journal has found this volume, so a user must order its deletion. The next round retries.
			_, _ = w.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, []byte(policyDelete), metav1.PatchOptions{})
		}
		if !apierrors.IsNotFound(err) {
			return false
		}
		volumes, err := w.DriverVolumes(ctx)
		if _, there := volumes[volumeName(claim)]; err != nil || there {
			return false
		}
		return w.journalIsEmpty(ctx)
	})
}

// boundVolume returns the UID of the PersistentVolume that a claim is bound to, or "".
func (w *world) boundVolume(ctx context.Context, claim *v1.PersistentVolumeClaim) types.UID {
	pv, err := w.Client.CoreV1().PersistentVolumes().Get(ctx, volumeName(claim), metav1.GetOptions{})
	if err != nil || pv.Status.Phase != v1.VolumeBound {
		return ""
	}
	return pv.UID
}

func (w *world) journalIsEmpty(ctx context.Context) bool {
	pages, err := w.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false
	}
	for i := range pages.Items {
		if strings.HasPrefix(pages.Items[i].Name, journalPrefix) && len(pages.Items[i].Data) > 0 {
			return false
		}
	}
	return true
}

// deleteClaim deletes a claim if it exists.
func deleteClaim(ctx context.Context, w *world, name string) error {
	return ignoreNotFound(w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Delete(ctx, name, metav1.DeleteOptions{}))
}

// restoreAndDelete restores a claim from a snapshot and waits until the snapshot's finalizer is removed.
func restoreAndDelete(ctx context.Context, t *testing.T, w *world, name string) {
	origin, err := w.Driver.CreateVolume(ctx, "origin", 1<<30) // idempotent
	if err == nil {
		err = w.NewSnapshot(ctx, name, origin, rig.Driver)
	}
	rig.Must(t, err)
	claim := w.createClaim(ctx, t, name, className, rig.FromSnapshot(name))
	w.awaitBound(ctx, t, name)
	snapshots := w.Dynamic.Resource(rig.VolumeSnapshots).Namespace(rig.Namespace)
	w.MustAwait(ctx, t, "the snapshot's finalizer is removed", func() bool {
		snapshot, err := snapshots.Get(ctx, name, metav1.GetOptions{})
		return err == nil && len(snapshot.GetFinalizers()) == 0
	})
	rig.Must(t, snapshots.Delete(ctx, name, metav1.DeleteOptions{}))
	w.deleteAll(ctx, t, claim)
}

// cloneAndDelete clones a claim and deletes the source first, which requires its finalizer to be removed.
func cloneAndDelete(ctx context.Context, t *testing.T, w *world, name string) {
	origin := w.createClaim(ctx, t, name+"-origin", className, nil)
	w.awaitBound(ctx, t, origin.Name)
	claim := w.createClaim(ctx, t, name, className, rig.CloneOf(origin.Name))
	w.awaitBound(ctx, t, name)
	w.deleteAll(ctx, t, origin)
	w.deleteAll(ctx, t, claim)
}
