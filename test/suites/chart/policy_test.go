//go:build integration

package chart

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// policyNode has something of everything that ha-sidecar removes. No kubelet writes it.
const policyNode = "written"

var (
	dryRun      = []string{metav1.DryRunAll}
	sidecarHold = volume.HoldKey(rig.Driver)
	clusterHold = volume.HoldKey(volume.ClusterName)
)

// write is a dry run of one request.
type write func(context.Context, kubernetes.Interface) error

func patchNode(node, patch string, subresources ...string) write {
	kind := types.MergePatchType
	if strings.HasPrefix(patch, "[") {
		kind = types.JSONPatchType
	}
	return func(ctx context.Context, client kubernetes.Interface) error {
		_, err := client.CoreV1().Nodes().Patch(ctx, node, kind, []byte(patch), metav1.PatchOptions{DryRun: dryRun}, subresources...)
		return err
	}
}

func annotate(key string) write {
	return patchNode(policyNode, fmt.Sprintf(`{"metadata":{"annotations":{%q:"new"}}}`, key))
}

func removeAnnotation(key string) write {
	return patchNode(policyNode, fmt.Sprintf(`{"metadata":{"annotations":{%q:null}}}`, key))
}

func addTaint(key, value, effect string) write {
	return patchNode("node-1", fmt.Sprintf(`[{"op":"add","path":"/spec/taints/-","value":{"key":%q,"value":%q,"effect":%q}}]`, key, value, effect))
}

// removeTaint counts the taints of createPolicyNode. kube-controller-manager adds its own after them.
func removeTaint(index int) write {
	return patchNode(policyNode, fmt.Sprintf(`[{"op":"remove","path":"/spec/taints/%d"}]`, index))
}

func createConfigMap(name string) write {
	return func(ctx context.Context, client kubernetes.Interface) error {
		cm := &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}
		_, err := client.CoreV1().ConfigMaps(rig.SidecarNamespace).Create(ctx, cm, metav1.CreateOptions{DryRun: dryRun})
		return err
	}
}

func createPolicyNode(ctx context.Context, t *testing.T, world *rig.Rig, name string, volumes int) {
	t.Helper()
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"zone": "a"}, Annotations: map[string]string{}}}
	for _, key := range []string{sidecarHold, clusterHold, volume.NetworkFenceKey(rig.Driver), volume.AnnotationUnfence, volume.AnnotationPaused, powerfence.AnnotationRecord} {
		node.Annotations[key] = "old"
	}
	node.Spec = v1.NodeSpec{Unschedulable: true, Taints: []v1.Taint{
		{Key: sidecarHold, Effect: v1.TaintEffectNoSchedule},
		{Key: clusterHold, Effect: v1.TaintEffectNoSchedule},
		{Key: v1.TaintNodeOutOfService, Value: volume.OutOfServiceValue, Effect: v1.TaintEffectNoSchedule},
		{Key: v1.TaintNodeOutOfService, Value: volume.PowerTaintValue("b1"), Effect: v1.TaintEffectNoExecute},
		{Key: v1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: v1.TaintEffectPreferNoSchedule},
	}}
	for i := range volumes {
		node.Status.VolumesInUse = append(node.Status.VolumesInUse, v1.UniqueVolumeName(fmt.Sprintf("kubernetes.io/csi/%s^%036d", rig.Driver, i)))
	}
	_, err := world.Client.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{})
	must(t, err)
}

func configOf(ctx context.Context, t *testing.T, world *rig.Rig, account string) *rest.Config {
	t.Helper()
	kubeconfig, err := world.Cluster.ServiceAccountKubeconfig(ctx, rig.SidecarNamespace, account)
	must(t, err)
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	must(t, err)
	config.QPS = -1
	return config
}

func clientOf(ctx context.Context, t *testing.T, world *rig.Rig, account string) kubernetes.Interface {
	t.Helper()
	client, err := kubernetes.NewForConfig(configOf(ctx, t, world, account))
	must(t, err)
	return client
}

func deniedByPolicy(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "rbac.admissionPolicy=false")
}

// awaitDenied waits until the API server has loaded a policy.
func awaitDenied(ctx context.Context, t *testing.T, world *rig.Rig, client kubernetes.Interface, w write) {
	t.Helper()
	world.MustAwait(ctx, t, "the policy denies the write", func() bool { return deniedByPolicy(w(ctx, client)) })
}

// The sidecar's release is the one that the rig applies for every suite.
func policiesAdmitOnlyOwnWrites(ctx context.Context, t *testing.T, world *rig.Rig) {
	const sidecar, cluster, both, neither = "sim-ha-sidecar", "first-ha-sidecar", "sim-ha-sidecar first-ha-sidecar", ""
	const removeVolume = `[{"op":"remove","path":"/status/volumesInUse/0"}]`
	createPolicyNode(ctx, t, world, policyNode, 500)
	createPolicyNode(ctx, t, world, "crowded", 2000)
	_, err := world.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).Create(ctx, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "of-the-driver"}}, metav1.CreateOptions{})
	must(t, err)
	journal := "ha-sidecar-journal-" + strings.ReplaceAll(rig.Driver, ".", "-")
	powerTaint := addTaint(v1.TaintNodeOutOfService, volume.PowerTaintValue("b2"), "NoExecute")
	clients := map[string]kubernetes.Interface{sidecar: clientOf(ctx, t, world, sidecar), cluster: clientOf(ctx, t, world, cluster)}
	for _, client := range clients {
		awaitDenied(ctx, t, world, client, annotate("foreign"))
		awaitDenied(ctx, t, world, client, createConfigMap("foreign"))
	}
	world.MustAwait(ctx, t, "the policy of the upgrade is loaded", func() bool { return powerTaint(ctx, clients[cluster]) == nil })
	must(t, world.Taint(ctx, "node-1", "example.com/reserved", true))
	must(t, world.Taint(ctx, "node-1", clusterHold, false))

	for name, c := range map[string]struct {
		write   write
		allowed string
	}{
		"the sidecar's hold":        {addTaint(sidecarHold, "", "NoSchedule"), sidecar},
		"its record":                {annotate(sidecarHold), sidecar},
		"its release":               {removeTaint(0), sidecar},
		"the end of its record":     {removeAnnotation(sidecarHold), sidecar},
		"the cluster's hold":        {addTaint(clusterHold, "", "NoSchedule"), cluster},
		"the cluster's record":      {annotate(clusterHold), cluster},
		"the cluster's release":     {removeTaint(1), cluster},
		"a hold that evicts":        {addTaint(sidecarHold, "", "NoExecute"), neither},
		"another driver's hold":     {addTaint(sidecarHold+".example.com", "", "NoSchedule"), neither},
		"a network fence":           {annotate(volume.NetworkFenceKey(rig.Driver)), sidecar},
		"its end":                   {removeAnnotation(volume.NetworkFenceKey(rig.Driver)), sidecar},
		"unfence is used up":        {removeAnnotation(volume.AnnotationUnfence), both},
		"unfence is set":            {annotate(volume.AnnotationUnfence), neither},
		"a pause is ended":          {removeAnnotation(volume.AnnotationPaused), neither},
		"out-of-service":            {addTaint(v1.TaintNodeOutOfService, volume.OutOfServiceValue, "NoSchedule"), neither},
		"the same, to evict":        {addTaint(v1.TaintNodeOutOfService, volume.OutOfServiceValue, "NoExecute"), neither},
		"the same, without a value": {addTaint(v1.TaintNodeOutOfService, "", "NoSchedule"), neither},
		"the same, as confirm-off":  {addTaint(v1.TaintNodeOutOfService, "confirmed-off.b1", "NoExecute"), neither},
		"its removal":               {removeTaint(2), both},
		"the power taint":           {powerTaint, cluster},
		"the same, beside another":  {addTaint(v1.TaintNodeOutOfService, volume.PowerTaintValue("b2"), "NoSchedule"), cluster},
		"the power taint's removal": {removeTaint(3), cluster},
		"the power record":          {annotate(powerfence.AnnotationRecord), cluster},
		"the power record's end":    {removeAnnotation(powerfence.AnnotationRecord), cluster},
		"a device that reads off":   {annotate(powerfence.AnnotationReadsOff), cluster},
		"a user's taint":            {addTaint(v1.TaintNodeOutOfService, "nodeshutdown", "NoExecute"), neither},
		"a user's taint's removal":  {removeTaint(4), neither},
		"a label":                   {patchNode(policyNode, `{"metadata":{"labels":{"zone":"b"}}}`), neither},
		"a label by the status":     {patchNode(policyNode, `{"metadata":{"labels":{"zone":"b"}}}`, "status"), neither},
		"a finalizer":               {patchNode(policyNode, `{"metadata":{"finalizers":["example.com/a"]}}`), neither},
		"an owner":                  {patchNode(policyNode, `{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"Node","name":"a","uid":"a"}]}}`), neither},
		"a cordon":                  {patchNode("node-1", `{"spec":{"unschedulable":true}}`), neither},
		"an uncordon":               {patchNode(policyNode, `{"spec":{"unschedulable":null}}`), neither},
		"a volume less in use":      {patchNode(policyNode, removeVolume, "status"), both},
		"one of very many":          {patchNode("crowded", removeVolume, "status"), both},
		"no volume in use":          {patchNode(policyNode, `{"status":{"volumesInUse":[]}}`, "status"), both},
		"another volume in use":     {patchNode(policyNode, `{"status":{"volumesInUse":["a"]}}`, "status"), neither},
		"a boot ID":                 {patchNode(policyNode, `{"status":{"nodeInfo":{"bootID":"b2"}}}`, "status"), neither},
		"the journal":               {createConfigMap(journal + "-0"), sidecar},
		"a node's journal":          {createConfigMap(journal + ".node-1-0"), sidecar},
		"a restored page":           {createConfigMap(journal + "-0.restored.01234567"), sidecar},
		"the fences":                {createConfigMap("ha-sidecar-fences-" + rig.Driver), sidecar},
		"the sidecar's holds":       {createConfigMap("ha-sidecar-holds-" + rig.Driver), sidecar},
		"the cluster's holds":       {createConfigMap("ha-sidecar-holds-cluster"), cluster},
		"another driver's holds":    {createConfigMap("ha-sidecar-holds-other"), neither},
		"the stop of power fencing": {createConfigMap(powerfence.StopConfigMap), cluster},
		"the results of power test": {createConfigMap("ha-sidecar-power-proofs"), cluster},
		"the results of fence test": {createConfigMap("ha-sidecar-fence-proofs"), neither},
		"the volumes to keep off":   {createConfigMap(detachfence.ConfigMap), cluster},
		"the last power-offs":       {createConfigMap("ha-sidecar-power-offs"), cluster},
		"another driver's journal":  {createConfigMap("ha-sidecar-journal-other-0"), neither},
	} {
		for account, client := range clients {
			err := c.write(ctx, client)
			if want := slices.Contains(strings.Fields(c.allowed), account); want && err != nil || !want && !deniedByPolicy(err) {
				t.Errorf("%s by %s: want it allowed: %v, got %v", name, account, want, err)
			}
		}
	}
	_, err = clients[sidecar].CoreV1().ConfigMaps(rig.SidecarNamespace).Update(ctx, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "of-the-driver"}}, metav1.UpdateOptions{})
	if !deniedByPolicy(err) {
		t.Errorf("the update of the driver's ConfigMap returned %v", err)
	}
}

func observeOnlyRemovesKeepOffEntries(ctx context.Context, t *testing.T, world *rig.Rig) {
	client, admin := clientOf(ctx, t, world, "first-ha-sidecar"), world.Client.CoreV1().ConfigMaps(rig.SidecarNamespace)
	awaitDenied(ctx, t, world, client, createConfigMap("foreign"))
	isDenied := func(err error) bool {
		return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "rbac.finishMoves=true")
	}
	if err := createConfigMap(detachfence.ConfigMap)(ctx, client); !isDenied(err) {
		t.Errorf("the creation returned %v", err)
	}
	must(t, createConfigMap("ha-sidecar-fences-cluster")(ctx, client))
	meta := metav1.ObjectMeta{Name: detachfence.ConfigMap}
	stored, err := admin.Create(ctx, &v1.ConfigMap{ObjectMeta: meta, Data: map[string]string{"a": "1", "b": "2"}}, metav1.CreateOptions{})
	must(t, err)
	for name, c := range map[string]struct {
		change  func(*v1.ConfigMap)
		allowed bool
	}{
		"removing an entry":   {func(cm *v1.ConfigMap) { delete(cm.Data, "a") }, true},
		"removing all":        {func(cm *v1.ConfigMap) { cm.Data = nil }, true},
		"adding an entry":     {func(cm *v1.ConfigMap) { cm.Data["c"] = "" }, false},
		"changing an entry":   {func(cm *v1.ConfigMap) { cm.Data["a"] = "3" }, false},
		"making it immutable": {func(cm *v1.ConfigMap) { cm.Immutable = new(true) }, false},
	} {
		cm := stored.DeepCopy()
		c.change(cm)
		_, err := client.CoreV1().ConfigMaps(cm.Namespace).Update(ctx, cm, metav1.UpdateOptions{DryRun: dryRun})
		if (err == nil) != c.allowed || isDenied(err) == c.allowed {
			t.Errorf("%s returned %v", name, err)
		}
	}
	must(t, admin.Delete(ctx, meta.Name, metav1.DeleteOptions{}))
}
