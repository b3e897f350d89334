package powerfence

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
)

const (
	correctEntry = "correct the entry in the file of --power-config (chart: the Secret of cluster.power.secretName)"
	grantRight   = "do what the agent says, or keep pods with claims off such a node; the leader asks again within 5 minutes"
)

// testCommand returns the command that tests the power device of a node. It runs in this pod, which has the agents.
func (c *Controller) testCommand(node string) string {
	command := fmt.Sprintf("ha-sidecar power test %s --power-config=%s", node, c.cfg.File)
	if c.cfg.PodName == "" {
		return command
	}
	return fmt.Sprintf("kubectl -n %s exec %s -- /%s", c.cfg.Namespace, c.cfg.PodName, command)
}

func (c *Controller) howToProve(node string) string {
	return fmt.Sprintf("a built-in agent usually proves its entry once the device answers; otherwise, when node %s is next drained, run `%s`", node, c.testCommand(node))
}

func (c *Controller) howToCorrect(node string) string {
	return fmt.Sprintf("%s; when node %s is next drained, run `%s`", correctEntry, node, c.testCommand(node))
}

// Remedies takes the result of Obstacles, and says for each working node how to make its entry usable. A node that has
// failed cannot be tested, and any other obstacle has its own advice.
func (c *Controller) Remedies(obstacles map[string]string) map[string]string {
	t := c.trust()
	remedies := map[string]string{}
	for name, why := range obstacles {
		if node, err := c.nodes.Get(name); err == nil && c.isUp(node) && why == t.findObstacle(node) {
			remedies[name] = c.remedyForEntry(t, node)
		}
	}
	return remedies
}

func (c *Controller) remedyForEntry(t trust, node *v1.Node) string {
	switch {
	case len(t.methodsWith(node, failed)) > 0:
		return c.howToCorrect(node.Name)
	case len(t.methodsWith(node, wrongMachine)) > 0:
		return correctEntry
	case len(t.methodsWith(node, notPermitted)) > 0:
		return grantRight
	}
	return c.howToProve(node.Name)
}
