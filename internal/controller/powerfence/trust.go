package powerfence

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

// trust decides which methods of a file may be used, by the results of their tests and the reports of their agents.
type trust struct {
	file  *power.File
	tests powerproof.Tests
	// reports and nodes are live, unlike the fields above. They show what the agents and the Nodes say about the machines.
	reports *reports
	nodes   powerproof.NodeIndex
	// testNeeded returns why only proven methods may be used now, or "".
	testNeeded func() string
	// onlyReads is true if the methods will only read the power, and so need no right to switch it.
	onlyReads bool
}

func (c *Controller) trust() trust {
	t := trust{file: c.file.Load(), tests: powerproof.NewTests(ptr.Deref(c.results.Load(), nil)), reports: &c.reports, nodes: powerproof.NodeIndex(c.nodesByIdentifier)}
	t.testNeeded = sync.OnceValue(func() string { return c.whyTestIsNeeded(t) })
	return t
}

// whyTestIsNeeded returns why only proven methods may be used, or "" if the power file accepts an unproven one.
func (c *Controller) whyTestIsNeeded(t trust) string {
	if t.file.RequireProof {
		return "an entry that names another machine would allow two writers; requireProof: false in the power file accepts that risk"
	}

	// Entries are often swapped or shifted together. If one is known to be wrong, an unproven one may switch off another
	// machine while its own node goes on writing.
	for _, key := range slices.Sorted(maps.Keys(t.tests.Results)) {
		r := t.tests.Results[key]
		node, err := c.nodes.Get(r.Node)
		// The Node is gone, and its result says nothing about the file any more.
		if err != nil {
			continue
		}

		switch {
		case r.Outcome == powerproof.Failed && powerproof.FindTested(t.file, node, key) != nil:
			return "the entry of node " + r.Node + " has failed its power test, so others may be as wrong"
		case r.Outcome == powerproof.Failed && t.isUntested(node):
			return "the entry of node " + r.Node + " has failed its power test, and has not passed one since it was changed"
		case r.IsUnfinished():
			return "the power test of node " + r.Node + " has not ended, and may have switched this machine off"
		}
	}

	for _, name := range c.findings.nodesIn(deviceRefused, deviceReadsOff, deviceUnreachable, deviceUnchecked) {
		if node, err := c.nodes.Get(name); err == nil && len(t.methodsWith(node, powerproof.WrongMachine)) > 0 {
			return "the entry of node " + name + " names another machine, so others may be as wrong"
		}
	}

	return ""
}

// isUntested reports whether a node has an unproven method. After a failed test, an edit that does not mend the entry
// makes it one.
func (t trust) isUntested(node *v1.Node) bool {
	return len(t.methodsWith(node, powerproof.Unproven)) > 0
}

// forReading returns a trust that ignores a missing right to switch. A spot instance cannot be stopped, and yet its end
// should be noticed.
func (t trust) forReading() trust {
	t.onlyReads = true
	return t
}

// resultOf returns the result that counts for a method of a node. What speaks against it outweighs any pass.
func (t trust) resultOf(node *v1.Node, m power.Method) powerproof.Result {
	tested := t.tests.Of(node, m)
	report, known := t.reports.get(m[0])
	if !known {
		return tested
	}

	if t.onlyReads {
		report.MaySwitch = agentspec.RightUnknown
	}

	// A matching UUID stands in for a missing test, but does not outweigh a failed one: the device may only suspend.
	if compared := t.nodes.Compare(node, m, report); compared.IsVeto() || tested.Outcome == powerproof.Unproven {
		return compared
	}
	return tested
}

// methodsWith returns the node's methods that have one of the outcomes, in the order of the file.
func (t trust) methodsWith(node *v1.Node, outcomes ...powerproof.Outcome) []power.Method {
	return slices.DeleteFunc(power.MethodsOf(t.file.DevicesOf(node)), func(m power.Method) bool {
		return !slices.Contains(outcomes, t.resultOf(node, m).Outcome)
	})
}

// plausible returns the methods that are not known to be wrong.
func (t trust) plausible(node *v1.Node) []power.Method {
	return t.methodsWith(node, powerproof.Passed, powerproof.Unproven)
}

// startable returns the methods that serve as witnesses, and are switched on. Neither can give a volume two writers,
// so a failure of their pattern on another node does not count.
func (t trust) startable(node *v1.Node) []power.Method {
	return slices.DeleteFunc(power.MethodsOf(t.file.DevicesOf(node)), func(m power.Method) bool {
		return t.tests.Results[powerproof.KeyOf(node.Name, m)].Outcome == powerproof.Failed || t.resultOf(node, m).Outcome == powerproof.WrongMachine
	})
}

// usable returns the methods whose "off" is relied on.
func (t trust) usable(node *v1.Node) []power.Method {
	if t.testNeeded() != "" {
		return t.methodsWith(node, powerproof.Passed)
	}
	return t.plausible(node)
}

// findObstacle returns why none of a node's methods is usable, or "".
func (t trust) findObstacle(node *v1.Node) string {
	if len(t.usable(node)) > 0 {
		return ""
	}

	if wrong := t.methodsWith(node, powerproof.Failed); len(wrong) > 0 {
		return fmt.Sprintf("its entry has failed its power test (%s)", t.resultOf(node, wrong[0]).Reason)
	}
	if why := t.findVeto(node); why != "" {
		return "its entry is not used, because " + why
	}
	for _, d := range t.file.DevicesOf(node) {
		if _, known := t.reports.get(d); d.IsBuiltIn() && !known {
			return fmt.Sprintf("agent %s has not named its machine yet, and %s", d, t.testNeeded())
		}
	}

	return "its entry has not passed `ha-sidecar power test`, and " + t.testNeeded()
}

// findVeto returns why an agent's report rules out a method of the node, or "".
func (t trust) findVeto(node *v1.Node) string {
	if vetoed := t.methodsWith(node, powerproof.WrongMachine, powerproof.NotPermitted); len(vetoed) > 0 {
		return t.resultOf(node, vetoed[0]).Reason
	}
	return ""
}

func (c *Controller) proofs() kube.ConfigMap {
	return powerproof.ConfigMapIn(c.cfg.Client, c.cfg.Namespace)
}

// syncResults reads the results of the tests from the API server.
func (c *Controller) syncResults(ctx context.Context) error {
	data, err := c.proofs().Data(ctx)
	if err != nil {
		return err
	}
	read := new(powerproof.Parse(data))
	previous := c.results.Swap(read)
	if !reflect.DeepEqual(previous, read) {
		runner.Signal(c.readersChanged)
	}
	return nil
}
