package inject

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// ofChartValues are the flags that the user of a driver's chart sets by values.
var ofChartValues = []string{"failover-mode", "fence", "failover-scope", "require-proof", "v"}

// includeIndent begins each line of the include's arguments.
const includeIndent = "      "

const includeTemplate = `{{- if .Values.haSidecar.enabled }}
{{- include "ha-sidecar.sidecar" (dict
      %s
    ) | nindent 8 }}
{{- else }}
# ... the containers %s ...
{{- end }}
# ... the rest of the file ...
{{- include "ha-sidecar.objects" $ }}
`

// includeText returns the lines with which the driver's own chart offers ha-sidecar.
func (p *plan) includeText() (string, error) {
	if len(p.replaced) == 0 {
		return "", fmt.Errorf("%s has ha-sidecar already; render the chart with its upstream sidecars", p.target)
	}
	for _, name := range ofChartValues {
		if _, given := p.options.flags[name]; given {
			return "", fmt.Errorf("-o include takes no --%s: the user of the chart sets that in the values below haSidecar", strings.TrimPrefix(name, "failover-"))
		}
	}

	socket := socketOf(p.replaced[0].Container)
	if isVariable(socket) {
		return "", errors.New("the sidecars mount their socket with a subPathExpr, which ha-sidecar's chart cannot repeat; use subPath, or another output")
	}

	securityContext, err := json.MarshalIndent(p.securityContext(), includeIndent, "  ")
	if err != nil {
		return "", fmt.Errorf("writing the security context: %w", err)
	}

	arguments := []string{
		`"root" $`,
		fmt.Sprintf(`"driver" %q`, p.driver),
		fmt.Sprintf(`"account" %q`, p.target.account()),
		fmt.Sprintf(`"socket" %q`, socket),
	}
	if p.securityContext() != nil {
		arguments = append(arguments, "\"securityContext\" (fromJson `"+string(securityContext)+"`)")
	}
	if dir := p.nodeMonitorValues().KubeletDir; dir != "" {
		arguments = append(arguments, fmt.Sprintf(`"kubeletDir" %q`, dir))
	}
	if len(p.target.pod().ImagePullSecrets) > 0 {
		arguments = append(arguments, `"imagePullSecrets" .Values.imagePullSecrets`)
	}
	if p.roleThatPatchesPods() != "" {
		arguments = append(arguments, `"patchesPods" true`)
	}

	arguments = append(arguments, `"args" (list`)
	for _, arg := range p.quotedArgsForChart() {
		arguments = append(arguments, "  "+arg)
	}
	arguments = append(arguments, ")")

	return fmt.Sprintf(includeTemplate, strings.Join(arguments, "\n"+includeIndent), names(p.replaced)), nil
}

func (p *plan) quotedArgsForChart() (quoted []string) {
	own := maps.Clone(p.flags)
	maps.DeleteFunc(own, func(name, _ string) bool { return name == "csi-address" || slices.Contains(ofChartValues, name) })
	for _, arg := range own.args() {
		quoted = append(quoted, strconv.Quote(arg))
	}
	return quoted
}

// describeIncludeSteps lists what the maintainer has to do, since the include changes nothing outside its container.
func (p *plan) describeIncludeSteps() []string {
	steps := []string{
		"Add the dependency to Chart.yaml, and put these lines around the sidecars: see docs/sidecar/maintainers.md.",
		"Replace the account, and each flag that your values can change, by your chart's own expression.",
	}
	for _, name := range slices.Sorted(maps.Keys(p.flags)) {
		if isVariable(p.flags[name]) && name != "http-endpoint" {
			steps = append(steps, fmt.Sprintf("--%s=%s has a variable. Write its value, or define it in haSidecar.sidecar.env.", name, p.flags[name]))
		}
	}
	if e := p.editOf(p.target); e.rollingUpdate != nil {
		update, _ := json.Marshal(e.rollingUpdate) // it has only numbers and percentages
		steps = append(steps, fmt.Sprintf("With haSidecar.enabled, give %s this, so that a rollout %s:", p.target, e.whyRollingUpdate), "  strategy: {rollingUpdate: "+string(update)+"}")
	}
	return steps
}
