package initcmd

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
)

const (
	width = 110
	// fillIn marks a value that is left empty, so that the chart or the program refuses it.
	fillIn = "FILL IN"
	// openMap is the value of a setting whose children are all offered. Without braces it would be null, into which
	// helm --set cannot write.
	openMap = "{"
)

var plainScalar = regexp.MustCompile(`^[a-z/][a-z0-9./-]*$`)

// scalar returns YAML for a text, on one line, so that it also fits in a setting that is commented out. It quotes a word
// such as "no", which is no text in the YAML 1.1 that Helm reads. Go's escapes are a subset of YAML's.
func scalar(text string) string {
	if plainScalar.MatchString(text) && !kyaml.IsValueNonString(text) {
		return text
	}
	return strconv.QuoteToASCII(text)
}

type printer struct{ lines []string }

// line escapes line breaks and control characters, so that no text leaves its comment or drives the terminal.
func (w *printer) line(text string) {
	w.lines = append(w.lines, strings.TrimRight(statuscmd.Plain(text), " "))
}

func (w *printer) String() string { return strings.Join(w.lines, "\n") + "\n" }

// wrap begins the first line with first, and the others with rest. It prints nothing for an empty text.
func (w *printer) wrap(first, rest, text string) {
	if text == "" {
		return
	}

	for _, line := range statuscmd.Wrap(first, rest, text, width) {
		w.line(line)
	}
}

func (w *printer) comment(indent, text string) { w.wrap(indent+"# ", indent+"# ", text) }

func (w *printer) header(title string, warnings []string) {
	w.comment("", title)
	for _, warning := range warnings {
		w.comment("", "WARNING: "+warning)
	}
}

func (w *printer) settings(indent string, settings []setting) {
	for _, s := range settings {
		if indent == "" {
			w.line("")
		}
		w.comment(indent, s.reason)
		if s.command != "" {
			w.line(indent + "#   " + s.command)
		}
		switch {
		case s.offered:
			w.line(indent + "#" + s.key + ": " + s.value)
		case s.missing != "":
			w.line(indent + s.key + ": '' # " + fillIn + ": " + s.missing)
		default:
			w.line(indent + s.key + ": " + s.value)
		}
		w.settings(indent+"  ", s.children)
		if s.value == openMap {
			w.line(indent + "}")
		}
	}
}

func (p *plan) valuesText() string {
	var w printer
	w.header(valuesFile+": values for ha-sidecar's chart, from kubectl ha-sidecar init.", p.warnings)
	w.comment("", "A line such as #key: value is your decision. Read its reason, and remove the # to accept it.")
	w.settings("", p.values)
	return w.String()
}

func (p *plan) powerText() string {
	var w printer
	w.header(powerFile+": how each node's machine is switched off, from kubectl ha-sidecar init.", p.warnings)
	w.comment("", "ha-sidecar refuses this file while a value is empty. Keep it out of Git once it has credentials.")
	devices := setting{key: "devices"}
	if len(p.entries) == 0 {
		devices = set("devices", "[]", "No node was found that a built-in agent can switch. "+powerPage+" has the other agents.")
	}
	w.settings("", []setting{devices})
	anchors := map[string]bool{}
	for _, e := range p.entries {
		inherits := e.node != "" && anchors[e.agent]
		selector, parameters := "node: "+scalar(e.node), setting{key: "parameters", children: e.parameters(inherits)}
		switch {
		case e.node == "":
			selector = "providerID: " + scalar(e.providerID)
		case inherits:
			parameters.children = slices.Insert(parameters.children, 0, setting{key: "<<", value: "*" + e.agent})
		default:
			parameters.value, anchors[e.agent] = "&"+e.agent, true
		}
		if !inherits {
			w.comment("  ", e.reason())
		}
		w.line("  - " + selector)
		w.settings("    ", append(e.device(), parameters))
	}
	return w.String()
}

func (p *plan) reportText() string {
	var w printer
	w.list("Warnings", p.warnings)
	w.list("Found", p.found)
	w.list("What stays unprotected", p.unprotected)
	w.list("Before you enforce", p.advice)
	w.line("Next steps")
	for i, s := range p.steps {
		w.wrap(fmt.Sprintf("  %d. ", i+1), "     ", s.text)
		for _, command := range s.commands {
			w.line("       " + command)
		}
	}
	return w.String()
}

// powerReportText is the part of the report that matters for the power file alone.
func (p *plan) powerReportText() string {
	var w printer
	w.list("Found", p.foundMachines)
	w.list("Before you switch a machine off", p.platformAdvice)
	return w.String()
}

func (w *printer) list(title string, items []string) {
	if len(items) == 0 {
		return
	}
	w.line(title)
	for _, item := range items {
		w.wrap("  - ", "    ", item)
	}
	w.line("")
}

// wholeText is a YAML stream of both files. The report is a comment, and comes last so that it stays on the screen.
func (p *plan) wholeText() string {
	var report printer
	for line := range strings.Lines(p.reportText()) {
		report.line("# " + strings.TrimSuffix(line, "\n"))
	}
	return p.valuesText() + "---\n" + p.powerText() + "\n" + report.String()
}
