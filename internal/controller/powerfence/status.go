package powerfence

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// maxNames bounds a list of names in a message, in bytes.
const maxNames = 300

func listNames(names []string) string { return text.Truncate(strings.Join(names, ", "), maxNames) }

// Problems returns what the checks and the tests have found wrong with the power devices, or have not proven.
func (c *Controller) Problems() (problems []status.Problem) {
	add := func(code, message, remedy string) {
		problems = append(problems, status.Problem{Code: code, Message: message, Remedy: remedy})
	}

	t := c.trust()
	nodes := c.listNodes()
	findHarm := c.harmFinder(t.file, nodes)
	// A machine that is spared cannot be tested either, so no problem asks for its test.
	isSpared := func(node *v1.Node) bool { return findHarm(node) != "" }

	failures := map[string][]string{}
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(node *v1.Node) bool { return recordOf(node).Destroyed })
	var example string
	var untested []string
	for _, node := range nodes {
		for _, m := range t.methodsWith(node, powerproof.Failed) {
			reason := t.resultOf(node, m).Reason
			failures[reason] = append(failures[reason], node.Name)
		}
		if open := t.methodsWith(node, powerproof.Unproven); len(open) > 0 && !isSpared(node) {
			example = cmp.Or(example, t.resultOf(node, open[0]).Reason)
			untested = append(untested, node.Name)
		}
	}

	for _, reason := range slices.Sorted(maps.Keys(failures)) {
		add(status.PowerTestFailed, fmt.Sprintf("the entry of %s has failed its power test, and is not used: %s", listNames(failures[reason]), reason),
			fmt.Sprintf("%s; if the tested node is gone, remove its key from %s", howToCorrect(failures[reason][0]), c.proofs()))
	}

	for _, key := range slices.Sorted(maps.Keys(t.tests.Results)) {
		if r := t.tests.Results[key]; r.IsInterrupted(c.cfg.Clock.Now()) {
			add(status.PowerTestUnfinished, "the power test of node "+r.Node+" was interrupted, and a machine may still be off",
				fmt.Sprintf("repair the node's power device; or start the machine yourself, and remove key %s from %s", key, c.proofs()))
		}
	}

	if len(untested) > 0 {
		add(status.PowerUnproven, move.Join("; ", "these nodes have a power device that has not passed a power test: "+listNames(untested), example), howToProve(untested[0]))
	}
	if why := c.fileError.Load(); why != nil {
		add(status.PowerConfigInvalid, "the changed power file is refused, and a pod that restarts cannot start with it: "+*why, "correct the file of --power-config (chart: the Secret of cluster.power.secretName)")
	}

	vetoes := t.findVetoes(slices.DeleteFunc(slices.Clone(nodes), c.needsNoRight(t)))
	delays := slices.Concat(
		checkDelay("delay in the file of --power-config", t.file.Delay),
		checkDelay("--reconnect-timeout (chart: failover.reconnectTimeout)", c.cfg.ReconnectTimeout),
	)
	return slices.Concat(problems, vetoes, c.findUnverifiedRights(t, nodes, isSpared), c.findSilentDevices(t), delays)
}

// maxSafeDelay leaves three minutes for a power-off and its retries, before Kubernetes evicts the node's pods by itself.
const maxSafeDelay = 2 * time.Minute

// checkDelay warns of a setting that delays a power-off for so long that Kubernetes may start a second writer.
func checkDelay(setting string, delay time.Duration) []status.Problem {
	if delay <= maxSafeDelay {
		return nil
	}

	return []status.Problem{{
		Code:    status.PowerDelayTooLong,
		Warning: true,
		Message: fmt.Sprintf("a power-off may wait for %v, and Kubernetes replaces the pods of a Deployment after 5m; if their machine still runs then, a volume such as NFS has two writers", delay),
		Remedy:  fmt.Sprintf("set %s to %v or less", setting, maxSafeDelay),
	}}
}

// needsNoRight returns a function that reports whether a node only lacks the right to be switched, while no pod with a
// claim is there. Many clusters run their stateless pods on Spot instances, which cannot be stopped.
func (c *Controller) needsNoRight(t trust) func(*v1.Node) bool {
	hasClaim := func(pod *v1.Pod) bool { return !kube.Finished(pod) && len(kube.ClaimNames(pod)) > 0 }
	return func(node *v1.Node) bool {
		lacksOnlyRight := len(t.methodsWith(node, powerproof.NotPermitted)) > 0 && len(t.methodsWith(node, powerproof.WrongMachine)) == 0
		return lacksOnlyRight && !slices.ContainsFunc(c.podsByNode(node.Name), hasClaim)
	}
}

// findVetoes returns a problem for each kind of veto, however many nodes have it.
func (t trust) findVetoes(nodes []*v1.Node) (problems []status.Problem) {
	add := func(veto powerproof.Outcome, code, remedy string) {
		var found []string
		for _, node := range nodes {
			for _, m := range t.methodsWith(node, veto) {
				found = append(found, fmt.Sprintf("%s (%s)", node.Name, t.resultOf(node, m).Reason))
			}
		}
		if len(found) > 0 {
			message := "these nodes have an entry in the power file that is not used: " + strings.Join(found, ", ")
			problems = append(problems, status.Problem{Code: code, Message: text.Truncate(message, maxMessage), Remedy: remedy})
		}
	}

	add(powerproof.WrongMachine, status.PowerWrongMachine, correctEntry)
	add(powerproof.NotPermitted, status.PowerNotPermitted, grantRight)
	return problems
}

// findUnverifiedRights warns of the entries that name the right machine, and may yet be unable to switch it.
func (c *Controller) findUnverifiedRights(t trust, nodes []*v1.Node, isSpared func(*v1.Node) bool) []status.Problem {
	names := t.findUnverified(nodes, isSpared)
	if len(names) == 0 {
		return nil
	}

	return []status.Problem{{
		Code: status.PowerRightUnverified, Warning: true,
		Message: "the entries of these nodes name the right machines, but the right to switch them is not verified: " + listNames(names),
		Remedy:  "reboot one node for each account: " + testCommand(names[0]),
	}}
}

// findUnverified returns the nodes with a proven entry whose account has yet to switch a machine.
func (t trust) findUnverified(nodes []*v1.Node, isSpared func(*v1.Node) bool) (names []string) {
	rebooted := sets.New[string]()
	for _, r := range t.tests.Results {
		if r.Outcome == powerproof.Passed {
			rebooted.Insert(r.Account)
		}
	}

	isUnverified := func(m power.Method) bool {
		report, known := t.reports.get(m[0])
		return known && report.MaySwitch == agentspec.RightUnknown && !rebooted.Has(m[0].Account())
	}

	for _, node := range nodes {
		if slices.ContainsFunc(t.methodsWith(node, powerproof.Passed), isUnverified) && !isSpared(node) {
			names = append(names, node.Name)
		}
	}
	return names
}

// NeedRebootTest returns the working nodes whose entries only a reboot can prove, sorted by name.
func (c *Controller) NeedRebootTest() []string {
	t := c.trust()
	nodes := c.listNodes()
	findHarm := c.harmFinder(t.file, nodes)
	isSpared := func(node *v1.Node) bool { return !c.isUp(node) || recordOf(node).Destroyed || findHarm(node) != "" }

	// A built-in agent that has not answered yet may still prove its entry without a reboot.
	needsReboot := func(m power.Method) bool {
		_, hasAnswered := t.reports.get(m[0])
		return hasAnswered || !m.IsBuiltIn()
	}

	names := sets.New(t.findUnverified(nodes, isSpared)...)
	for _, node := range nodes {
		if slices.ContainsFunc(t.methodsWith(node, powerproof.Unproven), needsReboot) && !isSpared(node) {
			names.Insert(node.Name)
		}
	}
	return sets.List(names)
}

// findSilentDevices reports the power devices that do not answer. That is only a warning for a node that another device
// can switch off.
func (c *Controller) findSilentDevices(t trust) (problems []status.Problem) {
	var needed, spare []string
	for _, name := range c.Unreachable() {
		switch node, err := c.nodes.Get(name); {
		case err != nil, recordOf(node).Destroyed:
			continue // there is no machine left to switch
		case len(c.answering(t, node)) > 0:
			spare = append(spare, name)
		default:
			needed = append(needed, name)
		}
	}

	add := func(device string, names []string, warning bool) {
		if len(names) > 0 {
			problems = append(problems, status.Problem{
				Code: status.PowerDeviceUnreachable, Warning: warning,
				Message: "these nodes have a " + device + " that did not answer at the last check: " + listNames(names),
				Remedy:  "check its address and credentials in --power-config; the Node's events have the error",
			})
		}
	}
	add("power device", needed, false)
	add("spare power device", spare, true)
	return problems
}

// Caveats returns the check for one round of forecasts. It finds what is no obstacle to trying a power fence: its delay,
// a missing test or answer, calls that fail, and a device that loses power with its machine.
func (c *Controller) Caveats() move.Check {
	t := c.trust()
	type question struct {
		node       string
		losesPower bool
	}
	answers := map[question][]move.Caveat{}
	return func(pod *status.Pod, scenario move.Scenario, way status.Way) []move.Caveat {
		node, err := c.nodes.Get(pod.Node)
		if err != nil || way != status.PowerFence {
			return nil
		}

		q := question{pod.Node, scenario == move.PowerLoss}
		if _, known := answers[q]; !known {
			answers[q] = c.findCaveats(t, node, q.losesPower)
		}
		return answers[q]
	}
}

// expected returns the methods that a forecast relies on. Those of a node that is down cannot be checked.
func (c *Controller) expected(t trust, node *v1.Node) []power.Method {
	if c.isRunning(node.Name) {
		return c.answering(t, node)
	}
	return t.usable(node)
}

func (c *Controller) findCaveats(t trust, node *v1.Node, losesPower bool) (caveats []move.Caveat) {
	wait := c.waits.get(node.Name)
	expected := c.expected(t, node)
	stuck := wait.LastError != "" || c.cfg.Clock.Now().After(wait.Deadline)
	switch {
	case wait.Reason == string(move.PowerOff) && stuck:
		caveats = append(caveats, move.Caveat{Result: status.Blocked, Finding: move.Finding{
			Reason: move.PowerOff, Detail: wait.Message + ": " + cmp.Or(wait.LastError, "the deadline has passed"),
		}})
	case len(expected) == 0:
		caveats = append(caveats, move.Caveat{Result: status.Unknown, Finding: move.Finding{
			Reason: move.PowerUnproven, Remedy: "ask again when the leader has checked the devices",
			Detail: "no power device of node " + node.Name + " has answered yet",
		}})
	case losesPower && !slices.ContainsFunc(expected, power.Method.IsOutlets):
		caveats = append(caveats, move.Caveat{Result: status.Blocked, Finding: move.Finding{
			Reason: move.NoPowerFence, Remedy: move.AddOutlets,
			Detail: "no device could verify that node " + node.Name + " is off if its BMC or its host lost power too",
		}})
	}

	if t.file.Delay > 0 {
		caveats = append(caveats, move.Caveat{Result: status.Delayed, Finding: move.Finding{
			Reason: move.PowerOff, Remedy: "shorten that delay for an earlier move",
			Detail: fmt.Sprintf("the machine would be switched off %v after node %s has failed (delay in the power file)", t.file.Delay, node.Name),
		}})
	}

	if t.testNeeded() == "" && len(t.methodsWith(node, powerproof.Unproven)) > 0 {
		caveats = append(caveats, move.Caveat{Result: move.Unproven, Finding: move.Finding{
			Reason: move.PowerUnproven, Remedy: howToProve(node.Name),
			Detail: "a power device of node " + node.Name + " has not passed a power test, and is used all the same; if it is another machine's, two nodes would write the pod's volumes",
		}})
	}
	return caveats
}
