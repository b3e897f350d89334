package initcmd

import (
	"path"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

// outletAgent stands for the agent of any power strip, which the user names.
const outletAgent = "outlet"

// agentNames returns the values of --agent.
func agentNames() []string { return append(agentspec.Names(), outletAgent) }

// entry is one of the power file's devices. It has either node or providerID.
type entry struct {
	node, providerID string
	agent            string
	// own has the parameters that name the machine. The user fills in an empty one, and the agent's other required ones.
	own map[string]string
}

// patterns turn a provider ID into an entry that also fits the nodes to come. They copy only what the expression has
// matched, because a kubelet can choose its ID.
var patterns = []struct {
	agent      string
	id         *regexp.Regexp
	providerID string
	own        map[string]string
}{
	// Each region gets an entry. A Local Zone has a dash after its region, with which no placeholder can begin.
	{
		agentspec.AWS, regexp.MustCompile(`^aws:///([a-z]+(?:-[a-z]+)+-[0-9]+)(-?)[a-z][a-z0-9-]*/i-[0-9a-f]+$`),
		"aws:///${1}${2}{{zone}}/i-{{id}}", map[string]string{agentspec.Region: "${1}", agentspec.Plug: "i-{{id}}"},
	},
	{agentspec.VSphere, regexp.MustCompile(`^vsphere://[0-9a-fA-F-]{36}$`), "vsphere://{{uuid}}", map[string]string{agentspec.Plug: "{{uuid}}"}},
	// Each Proxmox cluster gets an entry, because it numbers its own VMs.
	{agentspec.Proxmox, regexp.MustCompile(`^proxmox://([\w.-]*)/[0-9]+$`), "proxmox://${1}/{{vmid}}", map[string]string{agentspec.Plug: "{{vmid}}"}},
	{agentspec.Proxmox, regexp.MustCompile(`^proxmox://[0-9a-fA-F-]{36}$`), "proxmox://{{uuid}}", map[string]string{agentspec.Plug: "{{uuid}}"}},
	{agentspec.Hetzner, regexp.MustCompile(`^hcloud://[0-9]+$`), "hcloud://{{id}}", map[string]string{agentspec.Plug: "{{id}}"}},
}

func entriesFor(machines []machine) []entry {
	var byPattern, byName []entry
	for _, m := range machines {
		e, fits := patternFor(m)
		// No agent is known for this machine, so the user writes its entry.
		if m.platform.agent == "" {
			continue
		}

		switch {
		case !fits:
			byName = append(byName, entry{node: m.Name, agent: m.platform.agent, own: parametersOf(m)})
		case !slices.ContainsFunc(byPattern, func(other entry) bool { return other.providerID == e.providerID }):
			byPattern = append(byPattern, e)
		}
	}
	clearSharedPlugs(byName)
	return append(byPattern, byName...)
}

func patternFor(m machine) (e entry, fits bool) {
	id := m.Spec.ProviderID
	for _, p := range patterns {
		if p.id.MatchString(id) {
			e = entry{agent: p.agent, providerID: p.id.ReplaceAllString(id, p.providerID), own: map[string]string{}}
			for name, value := range p.own {
				e.own[name] = p.id.ReplaceAllString(id, value)
			}
			return e, true
		}
	}
	return entry{}, false
}

var (
	uuid       = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	instanceID = regexp.MustCompile(`^i-[0-9a-f]+$`)
)

// parametersOf returns entry.own for a node that no pattern fits.
func parametersOf(m machine) map[string]string {
	switch m.platform.agent {
	case agentspec.Redfish:
		return map[string]string{agentspec.IP: ""}
	case agentspec.VSphere:
		return map[string]string{agentspec.Plug: uuid.FindString(strings.ToLower(m.Status.NodeInfo.SystemUUID))}
	case agentspec.AWS:
		return map[string]string{agentspec.Region: m.Labels[v1.LabelTopologyRegion], agentspec.Plug: instanceID.FindString(path.Base(m.Spec.ProviderID))}
	default:
		return map[string]string{agentspec.Plug: ""}
	}
}

// clearSharedPlugs leaves it to the user to distinguish clones.
func clearSharedPlugs(entries []entry) {
	users := map[string]int{}
	for _, e := range entries {
		users[e.own[agentspec.Plug]]++
	}
	for _, e := range entries {
		if plug := e.own[agentspec.Plug]; plug != "" && users[plug] > 1 {
			e.own[agentspec.Plug] = ""
		}
	}
}

// parameters returns the lines of an entry. One that inherits has only those that name its machine.
func (e entry) parameters(inherits bool) (lines []setting) {
	if e.agent == outletAgent {
		return outletParameters(inherits)
	}

	spec, _ := agentspec.Lookup(e.agent)
	for _, q := range spec.Parameters {
		value, isOwn := e.own[q.Name]
		switch {
		case value != "":
			lines = append(lines, setting{key: q.Name, value: scalar(value)})
		case isOwn, q.Required && !inherits:
			lines = append(lines, setting{key: q.Name, missing: q.Want})
		}
	}
	if _, isSelfHosted := spec.Parameter(agentspec.IP); isSelfHosted && !inherits {
		lines = append(lines, offer(agentspec.CACert, "/etc/ha-sidecar/power/ca.crt", "For a private CA, or a factory certificate, also give ca.crt to kubectl ha-sidecar power apply."))
	}
	return lines
}

func outletParameters(inherits bool) []setting {
	plug := setting{key: agentspec.Plug, missing: "the number of the outlet that has this machine's cord"}
	if inherits {
		return []setting{plug}
	}

	return []setting{
		{key: agentspec.IP, missing: "the power strip's address"}, plug,
		{key: agentspec.Username, missing: "its user; with SNMP, write community in place of username and password"},
		{key: agentspec.Password, missing: "the user's password, in quotes"},
		set("power_wait", "5", "This gives the power supply five seconds to run empty."),
	}
}

// device returns the lines of an entry that say what switches the machine.
func (e entry) device() []setting {
	if e.agent != outletAgent {
		return []setting{{key: "agent", value: e.agent}}
	}
	return []setting{{key: "agent", missing: "the agent of your power strip, such as fence_apc_snmp or fence_netio"}, {key: "outlet", value: "true"}}
}

func (e entry) isIncomplete() bool {
	return slices.ContainsFunc(e.parameters(false), func(s setting) bool { return s.missing != "" })
}

func (e entry) reason() string {
	if e.agent == outletAgent {
		return "Each power cord needs an entry. No battery or UPS may sit between an outlet and its machine, which must start when power returns: see docs/setup/power/outlet.md. " +
			"The later entries inherit this one's other parameters."
	}

	rights := " docs/setup/power/" + e.agent + ".md has the least permissions."
	if e.agent == agentspec.Proxmox && e.own[agentspec.Plug] == "{{uuid}}" {
		rights += " The agent reads every VM that its token sees, and switches none while the host of one is down. So put those VMs under HA."
	}
	if e.providerID != "" {
		return "This entry is for every node with such a provider ID, also one that joins later." + rights
	}
	return "No provider ID names these machines, so each node has an entry, and a new node needs one too. The later entries inherit this one's other parameters." + rights
}

func (p *plan) usesAgent(agent string) bool {
	return slices.ContainsFunc(p.entries, func(e entry) bool { return e.agent == agent })
}
