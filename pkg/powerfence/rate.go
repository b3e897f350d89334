package powerfence

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
)

// OffsConfigMap has the power-offs of the last hour, in format version 1: a key for each boot of a node, with the
// time in RFC 3339. Deleting it starts the count again.
const OffsConfigMap = "ha-sidecar-power-offs"

func offKey(node *v1.Node) string {
	return fmt.Sprintf("%.200s_%s", node.Name, digest(node.Status.NodeInfo.BootID))
}

func (c *Controller) offsStore() configMap {
	return configMap{c.cfg.Client, c.cfg.Namespace, OffsConfigMap}
}

// syncOffs reads the power-offs from the API server, among them those of earlier leaders.
func (c *Controller) syncOffs(ctx context.Context) error {
	data, err := c.offsStore().read(ctx)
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
	return c.offsStore().update(ctx, func(data map[string]string) error {
		maps.Copy(data, unsaved)
		budget.DropExpired(data, c.cfg.Clock.Now())
		return nil
	})
}

func (c *Controller) maxOffsPerHour(nodes int) int {
	return cmp.Or(c.file.Load().maxOffsPerHour, budget.OffsPerHour(c.cfg.MaxFailingNodes, c.cfg.MaxSilentNodes, nodes))
}

// findRateObstacle returns an obstacle once maxOffsPerHour is reached. That ends a series of power-offs whose cause moves
// with the pods, such as a pod that hangs each node it runs on.
func (c *Controller) findRateObstacle(node *v1.Node, nodes int) string {
	if limit := c.maxOffsPerHour(nodes); !c.offs.Allows(offKey(node), limit, c.cfg.Clock.Now()) {
		return fmt.Sprintf("the limit of power-offs in an hour is reached (maxOffsPerHour: %d); find what hangs the nodes, and then wait, or delete %s", limit, c.offsStore())
	}
	return ""
}
