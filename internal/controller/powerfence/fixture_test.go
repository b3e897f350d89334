package powerfence

import (
	"testing"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The tests that run the controller are in test/suites/model.
const (
	namespace = "ns"
	// oneDevice gives each node the device of its name. The agent is never run.
	oneDevice = `requireProof: false
devices:
- {providerID: "test://{{id}}", agent: sh, parameters: {plug: "{{id}}"}}
`
)

func newNode(name string) *v1.Node {
	node := nodeWith(name, "test://"+name)
	node.Status.NodeInfo.BootID, node.Status.Conditions = name+"-boot0", ready(v1.ConditionTrue)
	return node
}

func ready(status v1.ConditionStatus) []v1.NodeCondition {
	return []v1.NodeCondition{{Type: v1.NodeReady, Status: status}}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func nodeWith(name, providerID string) *v1.Node {
	return &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.NodeSpec{ProviderID: providerID}}
}
