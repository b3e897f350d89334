package powerfence

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// compareMethods asks the node's built-in agents for their machines, and returns the methods that need a reboot.
func (p Proof) compareMethods(ctx context.Context, f *power.File, node *v1.Node) (remaining []power.Method, _ error) {
	for _, m := range power.MethodsOf(f.DevicesOf(node)) {
		proven, err := p.compareMethod(ctx, f, node, m)
		if err != nil {
			return nil, fmt.Errorf("nothing is switched off: %w", err)
		}
		if p.Reboot || !proven {
			remaining = append(remaining, m)
		}
	}
	return remaining, nil
}

// compareMethod returns an error if the method must not be tried. It stores nothing, because the leader compares too.
func (p Proof) compareMethod(ctx context.Context, f *power.File, node *v1.Node, m power.Method) (proven bool, _ error) {
	if !m.IsBuiltIn() {
		return false, nil
	}

	list, err := p.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("listing the nodes: %w", err)
	}
	nodes := pointersTo(list.Items)
	if why := findDeviceObstacle(f, node, f.FindSharers(nodes)); why != "" {
		return false, fmt.Errorf("node %s cannot be fenced: %s", node.Name, why)
	}

	report, err := power.AskAgent(ctx, m[0], power.ActionIdentify)
	if err != nil {
		return false, err
	}

	found := indexNodes(nodes).compare(node, m, report)
	switch {
	case found.isVeto():
		return false, fmt.Errorf("the entry of node %s is not used, because %s", node.Name, found.Reason)
	case found.Outcome == unproven:
		p.printf("Only a reboot can prove the entry, because %s", found.Reason)
		return false, nil
	default:
		p.printf("The %s", found.Reason)
	}

	// A clone outside the cluster has the same UUID. If that is off, the device reads off while the node runs.
	err = power.RunAgent(ctx, m[0], power.ActionStatus)
	if power.IsReadsOff(err) && nodestate.Reported(node).Responds() {
		return false, readsOffWhileRunning(m, node.Name)
	}
	if err != nil {
		return false, err
	}

	if report.MaySwitch == agentspec.RightUnknown && !p.Reboot {
		p.printf("The platform does not say whether the credentials may switch the machine. To try that, drain the node and add --reboot")
	}

	hasFailed, err := p.hasFailedBefore(ctx, node, m)
	if hasFailed {
		p.printf("Only a reboot can prove the entry, because it has failed an earlier test")
	}
	return !hasFailed, err
}

func (p Proof) hasFailedBefore(ctx context.Context, node *v1.Node, m power.Method) (bool, error) {
	if p.Namespace == "" {
		return false, nil
	}
	data, err := p.proofs().Data(ctx)
	stored := parseResults(data)
	return trust{results: stored, byPattern: stored.byPattern()}.testOf(node, m).Outcome == failed, err
}
