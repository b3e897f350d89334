package initcmd

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// setting is a line of a file, with the lines below it.
type setting struct {
	// key and value are YAML, so text from the cluster has passed scalar.
	key, value string
	// reason and command are the comment above the line.
	reason, command string
	// offered is true if the line is commented out, because only the user can decide.
	offered bool
	// missing describes a value that the user must fill in.
	missing  string
	children []setting
}

func set(key, value, reason string) setting { return setting{key: key, value: value, reason: reason} }

func offer(key, value, reason string) setting {
	return setting{key: key, value: value, reason: reason, offered: true}
}

func section(key string, children ...setting) setting { return setting{key: key, children: children} }

func (p *planner) chooseValues() []setting {
	values := []setting{
		p.imageValue(),
		section("cluster", p.clusterValues()...),
		section("failover", p.failoverValues()...),
		set("priorityClassName", "system-cluster-critical", "A full cluster must not evict what repairs it."),
	}
	values = append(values, p.sidecarValues()...)
	if len(p.entries) > 0 {
		values = append(values, set("dnsPolicy", "Default", "The cluster's DNS can die with a node, so the node's resolver finds the power devices. It finds no Services."))
	}
	if p.usesAgent(agentspec.AWS) {
		values = append(values, offer("serviceAccount", `{annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::ACCOUNT:role/NAME"}}`,
			"The power fence needs an IAM role (docs/setup/power/aws.md). Name yours here, unless EKS Pod Identity gives it to the account ha-sidecar."))
	}
	if slices.ContainsFunc(p.nodes, isWindows) {
		values = append(values, set("nodeSelector", "{kubernetes.io/os: linux}", "The cluster has Windows nodes, on which the image does not run."))
	}
	if p.distribution == openShift {
		values = append(values, set("openshift", "true", "OpenShift admits the pods only with the SecurityContextConstraints that this grants."))
	}
	return append(values, p.nodeMonitorValues()...)
}

func (p *planner) clusterValues() []setting {
	values := []setting{set("enabled", "true", "One installation covers all CSI drivers, which keep their own sidecars.")}
	if len(p.entries) > 0 {
		values = append(values, p.powerValue())
	}
	if len(p.fences) > 0 {
		values = append(values, setting{
			key: "fences", value: openMap, children: p.fences,
			reason: "A storage fence takes a volume from a failed node. It is used only once it has passed its test.",
		})
	}
	return values
}

func (p *planner) powerValue() setting {
	reason := "The power fence switches a failed node's machine off. It needs " + powerFile + " in this Secret."
	if !p.usesAgent(outletAgent) {
		return offer("power", "{secretName: power}", reason)
	}

	repository, _, _ := release.SplitImage(cmp.Or(p.image, "registry.example.com/ha-sidecar"))
	return offer("power", "{secretName: power, image: {repository: "+scalar(repository+"-agents")+"}}", reason+" An outlet's agent is in the image of make image-agents.")
}

func (p *planner) imageValue() setting {
	const reason = "This image has the program, the node monitor and the built-in agents."
	if p.image == "" {
		return setting{key: "image", reason: reason, missing: "the image in your registry, such as registry.example.com/ha-sidecar:TAG"}
	}
	return set("image", scalar(p.image), reason)
}

func (p *planner) sidecarValues() []setting {
	// The chart's default, and the rule of docs/reference/values.md.
	const defaultMi = 96
	mi := 64 + (8*len(p.pods)+10*len(p.volumes))/1000
	if mi <= defaultMi {
		return nil
	}

	reason := fmt.Sprintf("Each replica caches %d pods and %d volumes.", len(p.pods), len(p.volumes))
	return []setting{section("sidecar", set("resources", fmt.Sprintf("{requests: {memory: %dMi}}", mi), reason))}
}

func (p *planner) failoverValues() []setting {
	values := append([]setting{
		set("mode", "observe", "ha-sidecar only reports what it would do. Change this to enforce once you agree with its status."),
		offer("scope", "opt-in", "To begin with one database, move only the pods that have ha-sidecar.io/failover=enabled."),
	}, p.evictionValues()...)
	if p.hasProblem(status.ShutdownNotTrusted) {
		values = append(values, offer("trustShutdownTaint", "never",
			"This platform can taint a suspended or hibernated VM like a stopped one, so status asks you to choose. With never, both need a fence. With always, their pods move without one, and a VM that resumes is a second writer."))
	}
	if p.hasProblem(status.DeletionNotTrusted) {
		values = append(values, offer("trustNodeDeletion", "true",
			"This platform may delete a failed Node, whose volumes then stay attached for minutes. This frees them at once, but allows two writers if the Node of a running machine is ever deleted."))
	}
	// Below five nodes, less than half is no more than the default allows.
	if len(p.nodes) >= 5 {
		values = append(values, offer("maxSilentNodes", "49%",
			"A lost rack, zone or hypervisor can exceed the limit of 20%. This lets just under half of the nodes be fenced, if they answer nothing. See docs/concepts/limits.md#a-lost-rack."))
	}
	if len(p.entries)+len(p.fences) > 0 {
		values = append(values, offer("nodeFailure", "10s",
			"Once you have a fence, this uses it after about 20 s instead of 50 s. An outage of more than 10 s can then cost a node its pods, or a reboot. See docs/setup/detection.md."))
	}
	return values
}

// evictionGuards are labels of the pods whose operators deny evictions by a webhook.
var evictionGuards = []string{"strimzi.io/cluster", "kubevirt.io/created-by"}

func (p *planner) evictionValues() (values []setting) {
	var guarded []string
	for _, pod := range p.coveredPods() {
		if slices.ContainsFunc(evictionGuards, func(label string) bool { return pod.Labels[label] != "" }) {
			guarded = append(guarded, move.PodName(pod))
		}
	}
	if len(p.keptByBudgets)+len(guarded) == 0 {
		return nil
	}
	reason := "This deletes any pod that has lost its volume after 60 s, gracefully, even if its budget denies that."
	if len(p.keptByBudgets) > 0 {
		reason = "A disruption budget keeps " + named("pod", p.keptByBudgets) + " from being evicted. " + reason
	}
	values = append(values, offer("overridePDB", "true", reason))
	if len(guarded) > 0 {
		values = append(values, offer("overrideEvictionWebhooks", "true",
			"A webhook of Strimzi or KubeVirt may deny the eviction of "+named("pod", guarded)+". This overrides all such webhooks, and needs overridePDB."))
	}
	return values
}
