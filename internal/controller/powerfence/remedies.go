package powerfence

import (
	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

const (
	correctEntry = "correct the entry in the file of --power-config (chart: the Secret of cluster.power.secretName)"
	grantRight   = "do what the agent says, or keep pods with claims off such a node; the leader asks again within 5 minutes"
)

func testCommand(node string) string { return "run `kubectl ha-sidecar power test " + node + "`" }

func howToProve(node string) string {
	return testCommand(node) + ", which drains and reboots the node; a built-in agent, whose name has no fence_, usually needs only a device that answers"
}

func howToCorrect(node string) string { return correctEntry + "; then " + testCommand(node) }

func (t trust) remedyForEntry(node *v1.Node) string {
	switch {
	case len(t.methodsWith(node, powerproof.Failed)) > 0:
		return howToCorrect(node.Name)
	case len(t.methodsWith(node, powerproof.WrongMachine)) > 0:
		return correctEntry
	case len(t.methodsWith(node, powerproof.NotPermitted)) > 0:
		return grantRight
	}
	return howToProve(node.Name)
}
