package nodecontroller_test

import (
	"fmt"
	"log"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/ha-sidecar/ha-sidecar/pkg/nodecontroller"
)

// With WithObserveOnly the controller writes nothing, so it can run beside Kubernetes' own node lifecycle controller.
func Example() {
	node := func(name string, ready v1.ConditionStatus) *v1.Node {
		return &v1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Status:     v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}}},
		}
	}
	client := fake.NewClientset(node("node-1", v1.ConditionTrue), node("node-2", v1.ConditionFalse))

	controller := nodecontroller.NewNodeController(nil, "", nil, nil, client, nil, 10, 5*time.Minute,
		nodecontroller.WithObserveOnly(func(failed []nodecontroller.FailedNode) {
			for _, node := range failed {
				fmt.Printf("%s has failed: Ready=%s\n", node.Name, node.Status)
			}
		}))
	// This checks the nodes once. Run checks them periodically.
	if err := controller.MonitorNodeStatus(); err != nil {
		log.Fatal(err)
	}
	// Output: node-2 has failed: Ready=False
}
