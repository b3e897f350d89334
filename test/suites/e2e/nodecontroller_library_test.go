//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	cloudprovider "k8s.io/cloud-provider"
	fakecloud "k8s.io/cloud-provider/fake"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/nodecontroller"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/testcluster"
)

// The nodecontroller as a library, with the admission, patches and preconditions of a real API
// server. The test is the kubelet of its nodes.
func TestNodeControllerLibrary(t *testing.T) {
	t.Parallel()
	cluster, err := testcluster.Start(t.Context(), testcluster.Config{Without: []string{"kube-controller-manager", "kube-scheduler"}})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, cluster.Stop()) })
	for name, test := range map[string]func(kubelets){
		"KK6193_ClockOfANodeIsWrong":           clockOfANodeIsWrong,
		"KK141572_AllZonesRecoverWithANewNode": allZonesRecover,
		"KK112930_TaintsOfAFailureGoTogether":  taintsGoTogether,
		"KK71562_ForeignProviderID":            func(k kubelets) { k.wantDeleted("other://1", cloudprovider.InstanceNotFound, false) },
		"CPA1471_NotFoundAsAnError": func(k kubelets) {
			k.wantDeleted("fake://1", fmt.Errorf("describing it: %w", cloudprovider.InstanceNotFound), true)
			k.wantDeleted("fake://1", errors.New("throttled"), false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			k := kubelets{t: t, ctx: testContext(t), Interface: cluster.Client()}
			rig.Must(t, k.CoreV1().Nodes().DeleteCollection(k.ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
			test(k)
		})
	}
}

// A node whose clock is an hour behind renews its Lease. A node whose clock is an hour ahead does not.
func clockOfANodeIsWrong(k kubelets) {
	leases := k.CoordinationV1().Leases(v1.NamespaceNodeLease)
	renew := func(node string, offset time.Duration) {
		lease, err := leases.Get(k.ctx, node, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			lease, err = leases.Create(k.ctx, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: node}}, metav1.CreateOptions{})
		}
		rig.Must(k.t, err)
		lease.Spec.RenewTime = new(metav1.NewMicroTime(time.Now().Add(offset)))
		_, err = leases.Update(k.ctx, lease, metav1.UpdateOptions{})
		rig.Must(k.t, err)
	}
	k.register("late", v1.ConditionTrue, v1.NodeSpec{})
	k.register("early", v1.ConditionTrue, v1.NodeSpec{})
	renew("early", time.Hour)
	nc := k.controller(nil)
	rig.Must(k.t, wait.PollUntilContextCancel(k.ctx, time.Second, true, func(context.Context) (bool, error) {
		renew("late", -time.Hour)
		err := nc.MonitorNodeStatus()
		return !nodestate.Reported(k.node("early")).Ready(), err
	}))
	if !nodestate.Reported(k.node("late")).Ready() {
		k.t.Error("a node that renews its Lease was given up")
	}
}

func allZonesRecover(k kubelets) {
	nc := k.controller(nil)
	k.register("failed", v1.ConditionFalse, v1.NodeSpec{})
	rig.Must(k.t, nc.MonitorNodeStatus())
	k.register("new", v1.ConditionTrue, v1.NodeSpec{})
	rig.Must(k.t, nc.MonitorNodeStatus())
	if failed, fresh := k.node("failed").Spec.Taints, k.node("new").Spec.Taints; len(failed) != 1 || len(fresh) != 0 {
		k.t.Errorf("the failed node has the taints %v, and the new one %v; want not-ready, and none", failed, fresh)
	}
}

func taintsGoTogether(k kubelets) {
	foreign := v1.Taint{Key: "example.com/other", Effect: v1.TaintEffectNoExecute}
	node := k.register("back", v1.ConditionTrue, v1.NodeSpec{Taints: []v1.Taint{
		{Key: v1.TaintNodeUnreachable, Effect: v1.TaintEffectNoSchedule}, {Key: v1.TaintNodeUnreachable, Effect: v1.TaintEffectNoExecute}, foreign,
	}})
	changes, err := k.CoreV1().Nodes().Watch(k.ctx, metav1.ListOptions{ResourceVersion: node.ResourceVersion})
	rig.Must(k.t, err)
	defer changes.Stop()
	rig.Must(k.t, k.controller(nil).MonitorNodeStatus())
	if first, ok := (<-changes.ResultChan()).Object.(*v1.Node); !ok || !slices.Equal(first.Spec.Taints, []v1.Taint{foreign}) {
		k.t.Errorf("after the first write the node is %v, want only the taint %v", first, foreign)
	}
}

// kubelets stands in for kubelets that only register their nodes.
type kubelets struct {
	kubernetes.Interface
	t   *testing.T
	ctx context.Context
}

func (k kubelets) controller(cloud cloudprovider.Interface) *nodecontroller.NodeController {
	return nodecontroller.NewNodeController(cloud, ".*", nil, nil, k, nil, 0, time.Hour, nodecontroller.WithContext(k.ctx))
}

func (k kubelets) register(name string, ready v1.ConditionStatus, spec v1.NodeSpec) *v1.Node {
	node, err := k.CoreV1().Nodes().Create(k.ctx, &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec,
		Status: v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: ready, LastHeartbeatTime: metav1.Now()}}},
	}, metav1.CreateOptions{})
	rig.Must(k.t, err)
	return node
}

func (k kubelets) node(name string) *v1.Node {
	node, err := k.CoreV1().Nodes().Get(k.ctx, name, metav1.GetOptions{})
	rig.Must(k.t, err)
	return node
}

// wantDeleted checks whether an unreachable node is deleted when the cloud provider returns the given
// error.
func (k kubelets) wantDeleted(providerID string, answer error, want bool) {
	k.register("silent", v1.ConditionUnknown, v1.NodeSpec{ProviderID: providerID})
	rig.Must(k.t, k.controller(emptyCloud{&fakecloud.Cloud{ErrByProviderID: answer}}).SyncCloudNodes())
	if _, err := k.CoreV1().Nodes().Get(k.ctx, "silent", metav1.GetOptions{}); apierrors.IsNotFound(err) != want {
		k.t.Errorf("the cloud answers %q for %s, and reading the Node returns %v; want it deleted: %v", answer, providerID, err, want)
	}
}

// emptyCloud lists no instance.
type emptyCloud struct{ *fakecloud.Cloud }

func (c emptyCloud) Instances() (cloudprovider.Instances, bool) { return c, true }

func (emptyCloud) List(context.Context, string) ([]types.NodeName, error) { return nil, nil }
