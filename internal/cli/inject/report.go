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
	section("Changes to the manifests of "+p.driver+":", p.describeEdits())
	section("Notes:", slices.Concat(p.notes, p.describeLimits()))
	section("Next:", p.describeSteps())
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
		lines = append(lines, "The chart's admission policies stay off, because "+why+".")
	}
	if why := p.whyNoFailover(); why != "" {
		return append(lines, "This ha-sidecar moves no pods, because "+why+".")
	}
	if slices.ContainsFunc(p.target.containers(), func(c v1.Container) bool { return c.Name == "podmon" }) {
		lines = append(lines, "Container podmon also moves pods off failed nodes. Let only one of the two do that.")
	}
	if p.target.Kind != "DaemonSet" && ptr.Deref(p.target.Spec.Replicas, 1) == 1 {
		lines = append(lines, fmt.Sprintf("%s has one replica, which cannot move pods if its own node dies. Run two, if the driver allows that.", p.target))
	}
	if p.flags.valueOr("fence", "none") == "none" {
		lines = append(lines, "Without --fence, pods leave a dead node only once its machine is known to be off.")
	}
	return lines
}

func (p *plan) describeSteps() []string {
	install := fmt.Sprintf("helm upgrade --install %s %s -n %s -f ", p.releaseName(), release.Chart(), cmp.Or(p.namespace, "NAMESPACE"))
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
		steps = append(steps, "Then change the driver: repeat this command without -o values, or use it as Helm's post-renderer.")
	}
	if p.target.ResourceVersion != "" {
		steps = append(steps, "Send the manifests to kubectl replace -f -, because kubectl apply may keep the old containers.")
	} else if len(p.replaced) > 0 && p.options.output != outputKustomize {
		steps = append(steps, "If kubectl create installed the driver, first kubectl apply its original files. Otherwise kubectl keeps the old containers.")
	}
	if p.whyNoFailover() != "" {
		return steps
	}
	steps = append(steps, "See which pods are protected: kubectl ha-sidecar status -A")
	if !p.enforces() {
		steps = append(steps, "No pod is moved yet. To change that, update the chart and the driver with --mode=enforce.")
	}
	return steps
}

// releaseName has the driver's name, because each driver needs a release of its own.
func (p *plan) releaseName() string {
	const maxLength = 52
	name := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString("ha-sidecar-"+strings.ToLower(p.driver), "-")
	return strings.TrimSuffix(text.Prefix(name, maxLength), "-")
}
