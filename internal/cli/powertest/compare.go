package powertest

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// compareMethods asks the node's built-in agents for their machines, and returns the methods that need a reboot.
func (t Test) compareMethods(ctx context.Context, f *power.File, node *v1.Node) (remaining []power.Method, _ error) {
	for _, m := range power.MethodsOf(f.DevicesOf(node)) {
		proven, err := t.compareMethod(ctx, f, node, m)
		if err != nil {
			return nil, fmt.Errorf("nothing is switched off: %w", err)
		}
		if t.Reboot || !proven {
			remaining = append(remaining, m)
		}
	}
	return remaining, nil
}

// compareMethod returns an error if the method must not be tried. It stores nothing, because the leader compares too.
func (t Test) compareMethod(ctx context.Context, f *power.File, node *v1.Node, m power.Method) (proven bool, _ error) {
	if !m.IsBuiltIn() {
		return false, nil
	}

	list, err := t.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("listing the nodes: %w", err)
	}
	nodes := pointersTo(list.Items)
	if why := f.FindObstacle(node, f.FindSharers(nodes)); why != "" {
		return false, fmt.Errorf("node %s cannot be fenced: %s", node.Name, why)
	}

	report, err := power.AskAgent(ctx, m[0], power.ActionIdentify)
	if err != nil {
		return false, err
	}

	found := powerproof.IndexNodes(nodes).Compare(node, m, report)
	switch {
	case found.IsVeto():
		return false, fmt.Errorf("the entry of node %s is not used, because %s", node.Name, found.Reason)
	case found.Outcome == powerproof.Unproven:
		t.printf("Only a reboot can prove the entry, because %s", found.Reason)
		return false, nil
	default:
		t.printf("The %s", found.Reason)
	}

	// A clone outside the cluster has the same UUID. If that is off, the device reads off while the node runs.
	err = power.RunAgent(ctx, m[0], power.ActionStatus)
	if power.IsReadsOff(err) && nodestate.Reported(node).Responds() {
		return false, readsOffWhileRunning(m, node.Name)
	}
	if err != nil {
		return false, err
	}

	if report.MaySwitch == agentspec.RightUnknown && !t.Reboot {
		t.printf("The platform does not say whether the credentials may switch the machine. To try that, drain the node and add --reboot")
	}

	hasFailed, err := t.hasFailedBefore(ctx, node, m)
	if hasFailed {
		t.printf("Only a reboot can prove the entry, because it has failed an earlier test")
	}
	return !hasFailed, err
}

func (t Test) hasFailedBefore(ctx context.Context, node *v1.Node, m power.Method) (bool, error) {
	if t.Namespace == "" {
		return false, nil
	}
	data, err := t.proofs().Data(ctx)
	return powerproof.NewTests(powerproof.Parse(data)).Of(node, m).Outcome == powerproof.Failed, err
}
