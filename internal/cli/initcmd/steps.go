package initcmd

import (
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
)

type step struct {
	text     string
	commands []string
}

func (p *planner) chooseSteps() (steps []step) {
	if p.dir == "" {
		steps = append(steps, step{text: "Save both files, by running init again with --dir=. or another directory."})
	}
	if p.namesCluster {
		steps = append(steps, step{text: "Make this cluster your current context, because the commands below name none."})
	}
	// Any namespace can have such a Lease, so no command sends credentials there.
	if namespaces := p.installedIn(); len(namespaces) > 0 {
		steps = append(steps, step{
			"Do not install again. Compare these files with your release's settings, and copy what you want.",
			[]string{statuscmd.AskAgain, "helm list -n " + release.ShellWord(namespaces[0]), "helm get values RELEASE -n " + release.ShellWord(namespaces[0])},
		})
		return append(steps, p.attacherSteps()...)
	}
	steps = append(steps, p.imageSteps()...)
	if p.image == "" {
		steps = append(steps, step{text: "Fill in the image in " + valuesFile + "."})
	}
	steps = append(steps, p.installStep())
	if len(p.fences) > 0 {
		steps = append(steps, step{
			"Test the storage's fences. A pass declares the fence of a driver that ha-sidecar knows. To keep that in Git too, uncomment the line of that class in " + valuesFile + ".",
			[]string{"kubectl ha-sidecar fence test"},
		})
	}
	if len(p.entries) > 0 {
		steps = append(steps, p.powerStep())
	}
	steps = append(steps, step{
		"Set failover.mode to enforce in " + valuesFile + ", and apply your changes. status then names each further step.",
		[]string{p.helm("upgrade"), p.rolloutStatus(), statuscmd.AskAgain},
	})
	return append(steps, p.attacherSteps()...)
}

// rolloutStatus waits for the replicas alone. Helm's --wait also waits for the node monitor, and can fail while a node is down.
func (p *planner) rolloutStatus() string {
	return "kubectl rollout status deployment/ha-sidecar -n " + p.namespace
}

func (p *planner) helm(verb string) string {
	return "helm " + verb + " ha-sidecar " + release.Chart() + " -n " + p.namespace + " -f " + release.ShellWord(p.pathOf(valuesFile))
}

func (p *planner) installStep() step {
	s := step{text: "Install the chart from ha-sidecar's source tree. Nothing moves yet."}
	if release.Image != "" {
		s.text = "Install the chart. Nothing moves yet."
	}
	if p.namespaces[p.namespace] == nil {
		s.commands = append(s.commands, "kubectl create namespace "+p.namespace)
	}
	if p.distribution != autopilot {
		s.text += " The label admits privileged pods to the namespace, as the node monitor needs."
		s.commands = append(s.commands, "kubectl label namespace "+p.namespace+" pod-security.kubernetes.io/enforce=privileged")
	}
	s.commands = append(s.commands, p.helm("install"), p.rolloutStatus())
	return s
}

func (p *planner) powerStep() step {
	text := "Set up the power fence."
	if len(p.fences) > 0 {
		text = "Set up the power fence, unless the storage's fences are enough for you."
	}
	if slices.ContainsFunc(p.entries, entry.isIncomplete) {
		text += " Complete each line of " + powerFile + " that says " + fillIn + "."
	}
	if p.usesAgent(agentspec.AWS) {
		text += " Create the IAM role that " + valuesFile + " describes."
	}
	return step{
		text + " Store the file in its Secret, and uncomment the line power in " + valuesFile + ".",
		[]string{"kubectl ha-sidecar power apply " + release.ShellWord(p.pathOf(powerFile))},
	}
}
