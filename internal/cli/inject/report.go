package inject

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

// reportText says what changes, what the user should know, and what to run next.
func (p *plan) reportText() string {
	var out strings.Builder
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintln(&out, statuscmd.Plain(title))
		}
		for _, line := range lines {
			fmt.Fprintln(&out, "  "+statuscmd.Plain(line))
		}
	}

	changes, steps := p.describeEdits(), p.describeSteps()
	if p.options.output == outputInclude {
		// The include changes no manifest. The maintainer of the chart does that.
		changes, steps = nil, p.describeIncludeSteps()
	}

	section("Changes to the manifests of "+p.driver+":", changes)
	section("Warnings:", p.describeWarnings())
	section("Notes:", slices.Concat(p.notes, p.describeLimits()))
	section("Next:", steps)
	return out.String()
}

func (p *plan) describeEdits() (lines []string) {
	for _, e := range p.edits {
		if e.added != nil {
			lines = append(lines, fmt.Sprintf("%s: ha-sidecar replaces %s. It listens on port %d.", e.workload, names(e.removed), p.flags.port()))
		}
		if e.updated != nil {
			lines = append(lines, fmt.Sprintf("%s: ha-sidecar now runs as %s.", e.workload, strings.Join(append([]string{p.image}, p.options.flags.args()...), " ")))
		}
		if e.rollingUpdate != nil {
			lines = append(lines, fmt.Sprintf("%s: a rollout %s.", e.workload, e.whyRollingUpdate))
		}
		if e.toleration != nil {
			lines = append(lines, fmt.Sprintf("%s: its pods restart with a toleration for %s, the taint of a failed node.", e.workload, e.toleration.Key))
		}
	}
	if lines == nil {
		return []string{fmt.Sprintf("None. %s has ha-sidecar already.", p.target)}
	}
	return lines
}

func (p *plan) describeLimits() (lines []string) {
	if owner := metav1.GetControllerOf(p.target); owner != nil {
		lines = append(lines, fmt.Sprintf("%s belongs to %s %s, whose operator will probably undo this change.", p.target, owner.Kind, owner.Name))
	}
	if why := p.whyNoPolicies(); why != "" {
		lines = append(lines, "Most of the chart's admission policies stay off, because "+why+".")
	}
	if why := p.whyNoFailover(); why != "" {
		return append(lines, "This ha-sidecar moves no pods, because "+why+".")
	}
	if role := p.roleThatPatchesPods(); role != "" {
		lines = append(lines, role+" lets the driver patch pods, so the chart neither grants nor limits that. "+
			"ha-sidecar keeps Kubernetes from starting a second writer only if that role applies to all pods.")
	}
	if slices.ContainsFunc(p.target.containers(), func(c v1.Container) bool { return c.Name == "podmon" }) {
		lines = append(lines, "Container podmon also moves pods off failed nodes. Let only one of the two do that.")
	}
	if p.target.Kind != "DaemonSet" && ptr.Deref(p.target.Spec.Replicas, 1) == 1 {
		lines = append(lines, fmt.Sprintf("%s has one replica, which cannot move pods if its own node dies. %s", p.target, p.adviseOnReplicas()))
	}
	if p.flags.valueOr("fence", "none") == "none" {
		setting := "--fence"
		if p.options.output == outputInclude {
			setting = "haSidecar.failover.fence"
		}
		lines = append(lines, "Without "+setting+", pods leave a dead node only once its machine is known to be off.")
	}
	return lines
}

// adviseOnReplicas advises a second replica only where the upstream sidecars could have one too. They come back with a
// rollback, and two attachers without an election can give a volume to two nodes.
func (p *plan) adviseOnReplicas() string {
	known := catalog.DriverNamed(p.driver)
	if known.OneController {
		return "This driver allows no second one."
	}

	unelected := filter(p.target.sidecars(), func(s *sidecar) bool {
		own, _ := flagsOf(s.Container) // nil for a command line of another form
		return !own.isOn("leader-election")
	})
	advice := "Run two, if the driver allows that."
	switch {
	case len(unelected) > 0:
		advice = fmt.Sprintf("Do not add one while the driver's own manifests run %s without --leader-election.", names(unelected))
	case len(p.replaced) == 0:
		advice = "Add one only if the driver's own manifests give all sidecars --leader-election."
	}

	if inChart := known.ChartReplicaAdvice(); inChart != "" {
		advice += " In the driver's chart, " + inChart + "."
	}
	return advice
}

func (p *plan) describeSteps() []string {
	install := fmt.Sprintf("helm upgrade --install %s %s -n %s --reset-then-reuse-values -f ", p.releaseName(), release.Chart(), cmp.Or(p.namespace, "NAMESPACE"))
	const needsChart = "ha-sidecar does not work without the roles of its chart. "
	var steps []string
	switch o := p.options; {
	case o.valuesFile != "":
		steps = []string{needsChart + "Install it:", "  " + install + o.valuesFile}
	case o.output == outputValues:
		steps = []string{"Install the chart with these values, unless you have piped them there:", "  " + install + "-"}
	default:
		steps = []string{needsChart + "Unless you have done so, repeat this command with:", "  -o values | " + install + "-"}
	}
	if p.options.output == outputValues {
		steps = append(steps,
			fmt.Sprintf("If Helm reports that a Job ending in image-test has failed, the nodes cannot pull or run %s. Correct --image, and leave the driver as it is.", p.image),
			"Then change the driver: repeat this command without -o values, or use it as Helm's post-renderer.")
	}
	if p.options.output == outputKustomize {
		steps = append(steps, "If the file has patches already, add these to that list, or use -o component. A second key patches would replace the first.")
	}
	if p.target.Kind == "StatefulSet" {
		steps = append(steps, fmt.Sprintf("If the new pod of %s does not become Ready, correct or undo the change, and then delete that pod. Kubernetes does not replace it.", p.target))
	}
	if p.target.ResourceVersion != "" {
		steps = append(steps, "Send the manifests to kubectl replace -f -, because kubectl apply may keep the old containers.")
	} else if len(p.replaced) > 0 && p.options.output != outputKustomize && p.options.output != outputComponent {
		steps = append(steps, "If kubectl create installed the driver, first kubectl apply its original files. Otherwise kubectl keeps the old containers.")
	}
	if p.whyNoFailover() != "" {
		return steps
	}
	steps = append(steps, p.describeFenceSteps()...)
	steps = append(steps, "See which pods are protected: kubectl ha-sidecar status -A")
	if !p.enforces() {
		steps = append(steps, "No pod is moved yet. To change that, update the chart and the driver with --mode=enforce.")
	}
	return steps
}

// describeFenceSteps says what the fence needs before ha-sidecar uses it.
func (p *plan) describeFenceSteps() (steps []string) {
	fence := p.flags.valueOr("fence", "none")
	if fence == "none" {
		return nil
	}

	if fence == "network" {
		steps = append(steps, "The fence is set only for a node whose addresses the node monitor has reported, or --arg=--fence-addresses states.")
	}

	const test = "kubectl ha-sidecar fence test"
	switch {
	case !p.flags.requiresProof():
		steps = append(steps, "With --require-proof=false, a fence that does not work lets two nodes write to one volume. Test it: "+test)
	case fence == "network" && catalog.DriverNamed(p.driver).Fence == catalog.Network:
		// For Ceph, a complete list of addresses counts as a pass.
	default:
		steps = append(steps, "The fence is used only once it has passed its test, unless --arg=--require-proof=false accepts the risk of two writers. Test it: "+test)
	}
	return steps
}

// releaseName has the driver's name, because each driver needs a release of its own.
func (p *plan) releaseName() string {
	const maxLength = 52
	name := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString("ha-sidecar-"+strings.ToLower(p.driver), "-")
	return strings.TrimSuffix(text.Prefix(name, maxLength), "-")
}
