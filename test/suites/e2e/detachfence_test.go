//go:build integration

package e2e

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

// The driver would publish to two nodes and revive an old mount, so only the fence keeps the volume to one writer.
func TestDetachFenceThroughExternalAttacher(t *testing.T) {
	t.Parallel()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.ClusterMode, cfg.ByHelm, cfg.Replicas, cfg.Lax = true, true, 1, true
		cfg.Health, cfg.FeatureGates = "none", "CSIVolumeHealth=false"
		cfg.Values = slices.Concat(quickValues, longLeases, rig.ReplicasAvoid("node-1", "node-2"),
			[]string{"failover.mode=enforce", "failover.maxFailingNodes=100%", "nodeMonitor.interval=2s", "cluster.fences." + rig.Class + "=detach"})
		cfg.SidecarArgs = []string{"--lease-grace=3s", "--suspect-for=" + suspectFor.String()}
		cfg.NodeArgs = []string{"--lease-duration=16s"}
	})
	ctx := rig.Context(t, 4*testTimeout)
	rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))
	pv, err := w.Provision(ctx, "detached")
	rig.Must(t, err)
	db := w.startOn(ctx, t, pv, "node-1")
	db.cordon(ctx, "node-3", true)

	t.Log("The pod stays while the detach fails.")
	old, fault := db.partitionWithFailingDetach(ctx)
	db.awaitEvent(ctx, "FenceFailed", "array is busy")
	db.awaitWriteAfter(ctx, time.Now())
	db.wantNeverMoved(ctx)

	t.Log("It moves after the detach, and the volume stays off the node until the hold ends.")
	rig.Must(t, w.Driver.Clear(ctx, fault))
	db.awaitMoved(ctx)
	if err := w.tryAttachment(ctx, old); err == nil || !strings.Contains(err.Error(), detachfence.DenialMarker) {
		t.Errorf("attaching to the fenced node again: %v", err)
	}
	db.wantProbeDenied(old.Name)
	// Only a reboot cleans this node: its monitor shares the processes of node-2, and sees their mount.
	node := w.NodeNamed("node-1")
	rig.Must(t, node.SwitchOff(ctx))
	rig.Must(t, node.SwitchOn(ctx))
	w.awaitClean(ctx, t, "node-1")
	db.await(ctx, "the volume may return", func() bool { return w.tryAttachment(ctx, old) == nil })

	t.Log("An uninstall during a fence leaves the pod, and nothing of ours.")
	db.cordon(ctx, "node-3", false)
	db.partitionWithFailingDetach(ctx)
	rig.Must(t, w.Uninstall(ctx))
	if left := db.liveAttachment(ctx).Finalizers; len(left) != 1 || left[0] == detachfence.Finalizer {
		t.Errorf("the finalizers are %v, want only the attacher's", left)
	}
	if _, err := w.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).Get(ctx, detachfence.ConfigMap, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("reading the ConfigMap: %v", err)
	}
	db.wantPodExists(ctx)
	rig.Must(t, w.tryAttachment(ctx, old))
	ledger, err := w.Driver.Ledger(ctx)
	rig.Must(t, err)
	rig.Must(t, rig.CheckExclusive(ledger))
}

func (db *database) partitionWithFailingDetach(ctx context.Context) (va *storagev1.VolumeAttachment, fault string) {
	db.t.Helper()
	fault = db.inject(ctx, simctl.Fault{Method: unpublish, Code: codes.Unavailable, Message: "array is busy"})
	rig.Must(db.t, db.NodeNamed(db.pod.Spec.NodeName).Partition(ctx))
	db.await(ctx, "ha-sidecar asks the attacher to retry", func() bool {
		va = db.attachment(db.pod.Spec.NodeName)
		return va != nil && va.Annotations[detachfence.AnnotationRetry] != ""
	})
	return va, fault
}

// tryAttachment creates an attachment again, as a dry run.
func (w *world) tryAttachment(ctx context.Context, old *storagev1.VolumeAttachment) error {
	va := &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: old.Name}, Spec: old.Spec}
	_, err := w.Client.StorageV1().VolumeAttachments().Create(ctx, va, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return err
}

// wantProbeDenied checks that the policy has answered a dry run of ha-sidecar.
func (db *database) wantProbeDenied(attachment string) {
	db.t.Helper()
	requests, err := db.Requests()
	rig.Must(db.t, err)
	if !slices.ContainsFunc(requests, func(q rig.Request) bool {
		return q.Name == attachment && q.IsDryRun() && q.Code == http.StatusUnprocessableEntity
	}) {
		db.t.Error("the policy has denied no probe")
	}
}
