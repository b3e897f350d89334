package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/utils/ptr"
)

// machine is a NodeProvider that sets no Ready condition.
type machine struct {
	// hang blocks Ping, ignoring its context, until the channel is closed.
	hang atomic.Pointer[chan struct{}]
	// kernel is reported as a change once.
	kernel atomic.Pointer[string]
	push   func(*v1.Node)
}

func (m *machine) Ping(context.Context) error {
	if c := m.hang.Load(); c != nil {
		<-*c
	}
	return nil
}

func (m *machine) ConfigureNode(_ context.Context, name string) *v1.Node { return nodeOf(name, "this") }

func (m *machine) RefreshNodeStatus(_ context.Context, status *v1.NodeStatus) bool {
	kernel := m.kernel.Swap(nil)
	status.NodeInfo.KernelVersion = ptr.Deref(kernel, status.NodeInfo.KernelVersion)
	return kernel != nil
}

func (m *machine) SetStatusUpdateCallback(_ context.Context, cb func(*v1.Node)) { m.push = cb }

func nodeOf(name, machineID string, conditions ...v1.NodeCondition) *v1.Node {
	return &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: "node-uid"},
		Status:     v1.NodeStatus{NodeInfo: v1.NodeSystemInfo{MachineID: machineID}, Conditions: conditions},
	}
}

func (r *loopRig) stored() *v1.Node {
	node, err := r.client.CoreV1().Nodes().Get(r.t.Context(), "n1", metav1.GetOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	return node
}

func (r *loopRig) lease() *coordinationv1.Lease {
	lease, err := r.client.CoordinationV1().Leases(v1.NamespaceNodeLease).Get(r.t.Context(), "n1", metav1.GetOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	return lease
}

func TestNodeIsReadyUntilItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		before := readiness(r.stored())
		r.stop()
		if after := readiness(r.stored()); before != v1.ConditionTrue || after != v1.ConditionFalse {
			t.Errorf("Ready is %q, and %q after the end", before, after)
		}
	})
}

func TestKK84981_LeaseGoesWithItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		if owners := r.lease().OwnerReferences; len(owners) != 1 || owners[0].Kind != "Node" || owners[0].UID != "node-uid" {
			t.Errorf("the Lease is owned by %v", owners)
		}
	})
}

func TestDeletedLeaseIsBackAtTheNextRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		r.client.PrependReactor("update", "leases", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, nil, apierrors.NewConflict(coordinationv1.Resource("leases"), "n1", errors.New("the UID is gone"))
		})
		leases := r.client.CoordinationV1().Leases(v1.NamespaceNodeLease)
		if err := leases.Delete(t.Context(), "n1", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(11 * time.Second)
		r.lease()
	})
}

func TestVK788_CallbacksDoNotDelayTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		for i := range 60 {
			r.node.push(nodeOf("n1", "this", v1.NodeCondition{Type: v1.NodeReady, Status: v1.ConditionTrue, Reason: fmt.Sprint(i)}))
			time.Sleep(time.Second)
			if age, reason := time.Since(r.lease().Spec.RenewTime.Time), r.stored().Status.Conditions[0].Reason; age > 10*time.Second || reason != fmt.Sprint(i) {
				t.Fatalf("after callback %d the Lease is %v old, and the reason is %s", i, age, reason)
			}
		}
	})
}

// A Ping that hangs stops the Lease, but neither the callback nor the end of the agent.
func TestPingHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		hang := make(chan struct{})
		defer close(hang)
		r.node.hang.Store(&hang)
		renewed := r.lease().Spec.RenewTime
		steadily(t, "the Lease is not renewed", func() bool { return r.lease().Spec.RenewTime.Equal(renewed) })
		r.node.push(nodeOf("n1", "this", v1.NodeCondition{Type: v1.NodeReady, Status: v1.ConditionFalse}))
		eventually(t, "the status is written", func() bool { return readiness(r.stored()) == v1.ConditionFalse })
		r.stop()
		r.node.push(nil)
		r.node.push(nil) // with no receiver left
	})
}

func TestAChangeOutlastsAFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLoopRig(t, newStubPods())
		var failed atomic.Bool
		r.client.PrependReactor("patch", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !failed.Swap(true), nil, errors.New("the API server is away")
		})
		r.node.kernel.Store(new("7"))
		eventually(t, "the change is written", func() bool { return r.stored().Status.NodeInfo.KernelVersion == "7" })
	})
}

// The agent takes over the Node only once the other machine is not Ready, and keeps other writers' fields.
func TestDuplicateNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := nodeOf("n1", "other", v1.NodeCondition{Type: v1.NodeReady, Status: v1.ConditionTrue}, v1.NodeCondition{Type: "Foreign"})
		other.Labels = map[string]string{"rack": "7"}
		r := newLoopRig(t, newStubPods(), other)
		r.create("a")
		steadily(t, "node and pod are the other machine's", func() bool {
			return r.stored().Status.NodeInfo.MachineID == "other" && r.pods.count("sync a") == 0
		})
		other.Status.Conditions[0].Status = v1.ConditionUnknown
		if _, err := r.client.CoreV1().Nodes().UpdateStatus(t.Context(), other, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the pod runs here", func() bool { return r.pods.count("sync a") > 0 })
		if node := r.stored(); node.Status.NodeInfo.MachineID != "this" || len(node.Status.Conditions) != 2 || node.Labels["rack"] != "7" {
			t.Errorf("taken over as %v", node)
		}
	})
}

func TestNewNeedsProviders(t *testing.T) {
	if _, err := New(Config{Name: "n1", Client: fake.NewClientset()}); err == nil || !strings.Contains(err.Error(), "PodProvider") {
		t.Errorf("New() = %v", err)
	}
}
