package initcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// plan is all that the command prints. Its text is not escaped yet.
type plan struct {
	values  []setting
	entries []entry
	// warnings qualify both files. Like the other parts of the report, they are whole sentences.
	warnings, found, unprotected, advice []string
	// foundMachines and platformAdvice are the parts of found and advice that concern the power file.
	foundMachines, platformAdvice []string
	steps                         []step
}

// planner is the state of one call of makePlan.
type planner struct {
	*cluster
	options
	plan
	distribution distribution
	machines     []machine
	hosts        hosts
	// fences are the lines of cluster.fences.
	fences []setting
}

func makePlan(c *cluster, o options) plan {
	p := &planner{cluster: c, options: o, distribution: distributionOf(c.nodes)}
	for _, node := range c.nodes {
		p.machines = append(p.machines, machine{node, platformOf(node, c.csiNodes[node.Name], o.agent)})
	}
	p.hosts = indexHosts(p.machines)
	p.entries = entriesFor(p.machines)
	p.unprotected = []string{"Every pod, until failover.mode is enforce. The pods of a hung or dead node also need a fence, and these files declare none."}
	p.checkInputs()
	p.checkDistribution()
	p.checkKubeletDirs()
	p.checkMachines()
	p.checkControlPlane()
	p.checkClasses()
	p.checkDrivers()
	p.checkPods()
	p.addProblems()
	p.values, p.steps = p.chooseValues(), p.chooseSteps()
	return p.plan
}

func (p *planner) checkInputs() {
	if namespaces := p.installedIn(); len(namespaces) > 0 && p.output != "power" {
		p.warnings = append(p.warnings, "ha-sidecar cluster already has a Lease in "+named("namespace", namespaces)+", and a cluster can have only one installation. "+
			"These files do not have its settings: applied as they are, they would return it to observe mode and remove its fences.")
	}
	for _, resource := range slices.Sorted(maps.Keys(p.forbidden)) {
		p.warnings = append(p.warnings, fmt.Sprintf("You may not list %s in the whole cluster, so %s.", resource, p.forbidden[resource]))
	}
	if len(p.nodes) == 0 && p.knows("nodes") {
		p.warnings = append(p.warnings, "The cluster has no nodes. Run init again once they have joined.")
	}
	if len(p.csiDrivers) == 0 && p.knows("csidrivers") && p.findNFSClasses().Len() == 0 {
		p.warnings = append(p.warnings, "The cluster has no CSIDriver and no nfs: volume, so no pod can be protected. Run init again once your storage is installed.")
	}
	if p.agent != "" && p.agent != outletAgent && !p.usesAgent(p.agent) {
		p.warnings = append(p.warnings, "--agent="+p.agent+" has no effect, because it applies only to nodes whose provider ID names no known platform.")
	}
}

func (p *planner) checkDistribution() {
	if p.distribution != "" {
		p.found = append(p.found, "The distribution is "+string(p.distribution)+".")
	}
	switch p.distribution {
	case autopilot:
		p.unprotected = append(p.unprotected, "A lost path to a volume, because Autopilot does not admit the node monitor.")
	case microK8s:
		p.advice = append(p.advice, "Run microk8s enable rbac if you have not. Without it, every pod can read the power file and change the proofs of the fences.")
	}
}

func (p *planner) checkMachines() {
	var found, limits groups
	for _, m := range p.machines {
		found.add(m.platform.name+".", m.Name)
		limits.add(m.platform.limit, m.Name)
		if m.platform.agent == agentspec.AWS && catalog.IsSpot(m.Node) {
			limits.add("EC2 cannot stop a Spot instance, so the pods of a hung one stay until it is terminated. Run stateful pods on On-Demand instances.", m.Name)
		}
		if isWindows(m.Node) {
			limits.add("the node monitor does not run on Windows, so a lost path to a volume is not noticed.", m.Name)
		}
		if len(p.nodes) == 1 {
			limits.add("there is no other node to move to.", m.Name)
		}
		if m.platform.advice != "" && !slices.Contains(p.platformAdvice, m.platform.advice) {
			p.platformAdvice = append(p.platformAdvice, m.platform.advice)
		}
	}
	p.foundMachines = found.sentences("Node")
	p.found = append(p.found, p.foundMachines...)
	p.advice = append(p.advice, p.platformAdvice...)
	p.unprotected = append(p.unprotected, limits.sentences("Node")...)
	if len(p.nodes) > 2 {
		p.unprotected = append(p.unprotected, "A failure of several nodes at once, if they are more than 20% of all nodes. Only machines that are known to be off are exempt from that limit.")
	}
}

// checkControlPlane names the nodes that the control plane needs even while all others work. It goes by the labels
// alone, because the state of the components' pods is for status to show.
func (p *planner) checkControlPlane() {
	plane := controlplane.Find(p.nodes, nil, func(*v1.Node) bool { return true })

	var needed []string
	for _, node := range p.nodes {
		if plane.WhyNeeded(node.Name) != "" {
			needed = append(needed, node.Name)
		}
	}

	if len(needed) > 0 {
		p.unprotected = append(p.unprotected, named("Node", needed)+": a control plane of fewer than three nodes may fail with one of them, and then nothing moves. Such a node is never switched off.")
	}
}

func (p *planner) addProblems() {
	for _, problem := range p.problems {
		switch problem.Code {
		case status.ShutdownNotTrusted, status.DeletionNotTrusted:
			continue // the values offer these choices
		case status.WebhookUnchecked: // its remedy is about the chart's roles, not the user's
			p.advice = append(p.advice, sentence(problem.Message))
		default:
			p.advice = append(p.advice, sentence(problem.Message)+" "+sentence(problem.Remedy))
		}
	}
}

// groups collects the objects of which the same is true, so that the report of a large cluster stays short.
type groups []group

type group struct {
	finding string
	names   []string
}

// add ignores an empty finding.
func (g *groups) add(finding, name string) {
	if i := slices.IndexFunc(*g, func(other group) bool { return other.finding == finding }); i >= 0 {
		(*g)[i].names = append((*g)[i].names, name)
	} else if finding != "" {
		*g = append(*g, group{finding, []string{name}})
	}
}

func (g *groups) sentences(kind string) (lines []string) {
	for _, each := range *g {
		lines = append(lines, named(kind, each.names)+": "+each.finding)
	}
	return lines
}

// named returns "pod a" or "pods a, b".
func named(kind string, names []string) string {
	switch {
	case len(names) == 1:
		return kind + " " + names[0]
	case strings.HasSuffix(kind, "s"):
		kind += "es"
	default:
		kind += "s"
	}
	return kind + " " + text.Names(names)
}

// sentence is for a clause that begins with a word of ours.
func sentence(clause string) string {
	if clause != "" && !strings.HasPrefix(clause, "ha-sidecar") {
		clause = strings.ToUpper(clause[:1]) + clause[1:]
	}
	return strings.TrimSuffix(clause, ".") + "."
}
