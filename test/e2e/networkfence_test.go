//go:build integration

package e2e

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/state"
)

// networkWorld starts a world with --fence=network and a storage cluster that requires a secret.
func networkWorld(t *testing.T, driverArgs ...string) *world {
	t.Helper()
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1, DriverArgs: driverArgs,
		Values: append([]string{"failover.mode=enforce", "failover.fence=network", "failover.maxFailingNodes=100%",
			"rbac.secretNamespaces={" + rig.SidecarNamespace + "}"}, quickValues...),
		SidecarArgs: append([]string{"--lease-grace=3s"}, quickArgs...),
		ClusterArgs: []string{"kube-controller-manager=--node-monitor-grace-period=8s", "kube-controller-manager=--node-monitor-period=1s"},
	})
	secret := &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "storage"}, Data: map[string][]byte{"userKey": []byte("k")}}
	if _, err := w.Client.CoreV1().Secrets(rig.SidecarNamespace).Create(t.Context(), secret, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.NewClass(t.Context(), rig.Class, func(class *storagev1.StorageClass) {
		class.ReclaimPolicy = new(v1.PersistentVolumeReclaimDelete)
		class.Parameters = map[string]string{
			"context/" + volume.ClusterParameter:                     "one",
			"csi.storage.k8s.io/controller-publish-secret-name":      secret.Name,
			"csi.storage.k8s.io/controller-publish-secret-namespace": rig.SidecarNamespace,
		}
	}); err != nil {
		t.Fatal(err)
	}
	return w
}

// A partitioned node keeps writing, and unpublishing does not revoke its access. The network fence does,
// and the database moves without lost or duplicated lines. After a reboot, the node regains access before
// its hold is released.
func TestNetworkFence(t *testing.T) {
	w := networkWorld(t, "--network-fence")
	ctx := testContext(t)
	db := w.startDatabase(ctx, t, "network-fence", "")
	node := db.partition(ctx)
	db.awaitMoved(ctx)
	if !held(w.Node(node.Name)) || w.Node(node.Name).Annotations[volume.NetworkFenceKey(rig.Driver)] == "" {
		t.Errorf("annotations of %s: %v", node.Name, w.Node(node.Name).Annotations)
	}
	w.reboot(ctx, t, node.Name)
	db.await(ctx, node.Name+" may have volumes again", func() bool { return !held(w.Node(node.Name)) })
	var released time.Time // its taint was still there in the change before
	for _, c := range w.Observer.Changes() {
		old, _ := c.Old.(*v1.Node)
		if now, ok := c.New.(*v1.Node); ok && now.Name == node.Name && held(old) && !held(now) {
			released = c.At
		}
	}
	if value, ok := w.Node(node.Name).Annotations[volume.NetworkFenceKey(rig.Driver)]; ok {
		t.Errorf("the record of the fence stays: %s", value)
	}
	ledger, err := w.Driver.Ledger(ctx)
	rig.Must(t, err)
	lifted := slices.IndexFunc(ledger, func(e state.Entry) bool { return e.Op == state.OpNetworkUnfence && e.Node == node.Name })
	if lifted < 0 || !ledger[lifted].Time.Before(released) {
		t.Errorf("%s had no access to the storage again when pods could use it: %v", node.Name, ledger)
	}
	db.awaitWrite(ctx)
}

// If the driver does not support NetworkFence, no pod is moved off a node that may still be writing, and
// an event explains why.
func TestNetworkFenceUnsupported(t *testing.T) {
	w := networkWorld(t)
	ctx := testContext(t)
	db := w.startDatabase(ctx, t, "no-network-fence", "")
	node := db.partition(ctx)
	db.awaitEvent(ctx, "FailoverRefused", "does not serve NetworkFence")
	db.wantUntouched(ctx)
	rig.Must(t, node.Agent.Release(ctx, nodectl.Partition))
	db.awaitWrite(ctx)
}
