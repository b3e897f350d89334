//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// networkWorld starts a world with --fence=network and a storage cluster that requires a secret.
func networkWorld(t *testing.T, driverArgs ...string) *world {
	t.Helper()
	w := ownWorld(t, rig.Config{
		Nodes: 2, Replicas: 1, DriverArgs: driverArgs,
		Values: append([]string{"failover.mode=enforce", "failover.fence=network", "failover.maxFailingNodes=100%",
			"failover.fenceAddresses={InternalIP}", "rbac.secretNamespaces={" + rig.SidecarNamespace + "}"}, quickValues...),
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

func TestNetworkFence(t *testing.T) {
	t.Parallel()
	w := networkWorld(t, "--network-fence")
	t.Run("it is lifted after a reboot", w.networkFenceIsLifted)
	t.Run("pods that cannot move keep no other pod", w.podsStayBehindTheNetworkFence)
}

// The fence cuts the pods that stay off as well, so their volumes are held too.
func (w *world) podsStayBehindTheNetworkFence(t *testing.T) {
	ctx := rig.Context(t, 3*testTimeout)
	const node = "node-1"
	w.MustAwait(ctx, t, node+" has no taint", func() bool { return len(w.Node(node).Spec.Taints) == 0 })
	ownerless, daemon := w.provision(ctx, t, "ownerless"), w.provision(ctx, t, "daemon")
	ownerless.pod = w.runPod(ctx, t, "ownerless-0", ownerless.template(node).Spec)
	daemon.pod = w.runDaemonSet(ctx, t, daemon.template(node, pinTo(node)))
	staying := map[string]*database{
		"OwnerlessPod": ownerless,
		"DaemonSetPod": daemon,
		"UnsafeVolume": w.startDatabase(ctx, t, "host-path", node, addHostPath),
		"NowhereToGo":  w.startDatabase(ctx, t, "pinned", node, pinTo(node)),
	}
	db, pending := w.startDatabase(ctx, t, "free", node), w.startInitializing(ctx, t, "pending", node)
	db.partition(ctx)
	db.awaitMoved(ctx)
	pending.awaitMoved(ctx)
	for reason, stays := range staying {
		stays.awaitEvent(ctx, "FailoverRefused", reason)
		stays.wantUntouched(ctx)
		if !stays.fencedOn(node) {
			t.Errorf("%s is not held for the volume of %s", node, stays.name)
		}
	}
	w.reboot(ctx, t, node)
	db.awaitHoldReleased(ctx, node)
}

// A partitioned node keeps writing, and unpublishing does not revoke its access. The network fence does,
// and the database moves without lost or duplicated lines. After a reboot, the node regains access before
// its hold is released.
func (w *world) networkFenceIsLifted(t *testing.T) {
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

// The storage sees a node at the address in its CSIAddonsNode, not at its InternalIP. The fence of that address
// outlives the Node and the leader, and holds the next Node with the address until the old machine is declared off.
func TestNetworkFenceOfAPublishedAddress(t *testing.T) {
	t.Parallel()
	w := networkWorld(t, "--network-fence")
	ctx := testContext(t)
	nodes := w.Client.CoreV1().Nodes()
	db := w.startDatabase(ctx, t, "published", "")
	name := db.pod.Spec.NodeName
	addresses := w.Node(name).Status.Addresses
	seen := addresses[slices.IndexFunc(addresses, func(a v1.NodeAddress) bool { return a.Type == v1.NodeInternalIP })]
	w.publishAddress(ctx, t, name, seen.Address+"/32")
	node := db.partition(ctx)
	_, err := nodes.Patch(ctx, name, types.MergePatchType, []byte(`{"status":{"addresses":[{"type":"InternalIP","address":"192.0.2.1"}]}}`), metav1.PatchOptions{}, "status")
	rig.Must(t, err)
	db.awaitMoved(ctx)
	logged := func(op string) bool {
		ledger, err := w.Driver.Ledger(ctx)
		rig.Must(t, err)
		return slices.ContainsFunc(ledger, func(e state.Entry) bool { return e.Op == op && e.Node == name })
	}
	if !logged(state.OpNetworkFence) {
		t.Fatalf("the storage still accepts %s: %v", name, w.Node(name).Annotations)
	}

	node.KillAgent()
	rig.Must(t, nodes.Delete(ctx, name, metav1.DeleteOptions{}))
	_, err = w.Restart(ctx)
	rig.Must(t, err)
	_, err = nodes.Create(ctx, &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "successor"}, Status: v1.NodeStatus{Addresses: []v1.NodeAddress{seen}}}, metav1.CreateOptions{})
	rig.Must(t, err)
	db.await(ctx, "the successor is held", func() bool {
		return w.HasEvent("successor", "UnfenceDelayed", "machine-off="+name) && held(w.Node("successor"))
	})
	if logged(state.OpNetworkUnfence) {
		t.Error("the fence was lifted, though the machine may be running")
	}
	_, err = w.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).Patch(ctx, "ha-sidecar-fences-"+rig.Driver, types.MergePatchType,
		[]byte(`{"metadata":{"annotations":{"ha-sidecar.io/machine-off":"`+name+`"}}}`), metav1.PatchOptions{})
	rig.Must(t, err)
	db.await(ctx, "the successor is released", func() bool { return !held(w.Node("successor")) })
	if !logged(state.OpNetworkUnfence) {
		t.Error("the successor was released while its address is fenced")
	}
	// The cleanup needs all nodes.
	rig.Must(t, node.StartAgent(ctx))
	rig.Must(t, w.AwaitNodeReady(ctx, name))
}

// publishAddress installs a CRD for CSIAddonsNodes, and does what kubernetes-csi-addons does for a node.
func (w *world) publishAddress(ctx context.Context, t *testing.T, node, cidr string) {
	t.Helper()
	create := func(group, version, resource, namespace, manifest string) error {
		obj := &unstructured.Unstructured{}
		rig.Must(t, json.Unmarshal([]byte(manifest), obj))
		_, err := w.Dynamic.Resource(schema.GroupVersionResource{Group: group, Version: version, Resource: resource}).
			Namespace(namespace).Create(ctx, obj, metav1.CreateOptions{})
		return err
	}
	rig.Must(t, create("apiextensions.k8s.io", "v1", "customresourcedefinitions", "", `{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "csiaddonsnodes.csiaddons.openshift.io"},
		"spec": {"group": "csiaddons.openshift.io", "scope": "Namespaced", "names": {"plural": "csiaddonsnodes", "kind": "CSIAddonsNode"},
			"versions": [{"name": "v1alpha1", "served": true, "storage": true,
				"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`))
	// The API server serves a new CRD after a moment.
	rig.Must(t, wait.PollUntilContextCancel(ctx, 100*time.Millisecond, true, func(context.Context) (bool, error) {
		return create("csiaddons.openshift.io", "v1alpha1", "csiaddonsnodes", rig.Namespace, `{
			"apiVersion": "csiaddons.openshift.io/v1alpha1", "kind": "CSIAddonsNode", "metadata": {"name": "plugin"},
			"spec": {"driver": {"name": "`+rig.Driver+`", "nodeID": "`+node+`"}},
			"status": {"networkFenceClientStatus": [{"networkFenceClassName": "one", "ClientDetails": [{"cidrs": ["`+cidr+`"]}]}]}}`) == nil, nil
	}))
}

// If the driver does not support NetworkFence, no pod is moved off a node that may still be writing, and
// an event explains why.
func TestNetworkFenceUnsupported(t *testing.T) {
	t.Parallel()
	w := networkWorld(t)
	ctx := testContext(t)
	db := w.startDatabase(ctx, t, "no-network-fence", "")
	node := db.partition(ctx)
	db.awaitEvent(ctx, "FailoverRefused", "does not serve NetworkFence")
	db.wantUntouched(ctx)
	rig.Must(t, node.Agent.Release(ctx, nodectl.Partition))
	db.awaitWrite(ctx)
}
