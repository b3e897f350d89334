package powerfence

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// OffsConfigMap has the power-offs of the last hour, in format version 1: a key for each boot of a node, with the
// time in RFC 3339. Deleting it starts the count again.
const OffsConfigMap = "ha-sidecar-power-offs"

func offKey(node *v1.Node) string {
	return fmt.Sprintf("%.200s_%s", node.Name, power.Digest(node.Status.NodeInfo.BootID))
}

func (c *Controller) offsStore() kube.ConfigMap {
	return kube.ConfigMap{Client: c.cfg.Client.CoreV1().ConfigMaps(c.cfg.Namespace), Namespace: c.cfg.Namespace, Name: OffsConfigMap, Timeout: requestTimeout}
}

// syncOffs reads the power-offs from the API server, among them those of earlier leaders.
func (c *Controller) syncOffs(ctx context.Context) error {
	data, err := c.offsStore().Data(ctx)
	if err == nil {
		c.offs.SetStored(data, c.cfg.Clock.Now())
	}
	return err
}

func (c *Controller) saveOffs(ctx context.Context) error {
	unsaved := c.offs.Unsaved()
	if len(unsaved) == 0 || !c.cfg.IsLeader() {
		return nil
	}
	return c.offsStore().Update(ctx, func(data map[string]string) error {
		maps.Copy(data, unsaved)
		budget.DropExpired(data, c.cfg.Clock.Now())
		return nil
	})
}

func (c *Controller) maxOffsPerHour(nodes int) int {
	return cmp.Or(c.file.Load().MaxOffsPerHour, budget.OffsPerHour(c.cfg.MaxFailingNodes, c.cfg.MaxSilentNodes, nodes))
}

// findRateObstacle returns an obstacle once maxOffsPerHour is reached. That ends a series of power-offs whose cause moves
// with the pods, such as a pod that hangs each node it runs on.
func (c *Controller) findRateObstacle(node *v1.Node, nodes, offsAhead int) string {
	limit := c.maxOffsPerHour(nodes)
	left := limit
	if c.isUp(node) { // This is a forecast, and the nodes that have failed already come first.
		left -= offsAhead
	}

	if !c.offs.Allows(offKey(node), left, c.cfg.Clock.Now()) {
		return fmt.Sprintf("the limit of power-offs in an hour is reached (maxOffsPerHour: %d); find what hangs the nodes, and then wait, or delete %s", limit, c.offsStore())
	}
	return ""
}

// countOffsAhead counts the failed nodes whose power-off may be about to begin.
func (c *Controller) countOffsAhead(nodes []*v1.Node) (n int) {
	for _, node := range nodes {
		mayRun := nodestate.Reported(node).Unknown() && !nodestate.DeclaresOff(node)
		if mayRun && !c.isInMaintenance(node) && !c.offs.Has(offKey(node), c.cfg.Clock.Now()) && c.cfg.Planner.Plan().Nodes[node.Name].HasPodsToMove {
			n++
		}
	}
	return n
}
