package statuscmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// This file has the screen of a cluster or a namespace in which no pod is down: the verdict, one line for each check, and
// the next step.

// maxCheckLines is how many lines a check may take while the screen has room.
const maxCheckLines = 3

// check is one line of the overview. Its color is green if all is well, yellow for a warning, and otherwise red.
type check struct {
	color style
	text  string
}

// marks show a check's result without its color too.
var marks = map[style]string{green: "√", yellow: "!", red: "×"}

// renderOverview shortens the checks until the screen fits, and then leaves out the least urgent ones.
func (sc screen) renderOverview(s status.Status) string {
	checks, end := sc.listChecks(s), sc.formatEnd(s)
	room := cmp.Or(sc.height, defaultHeight) - sc.countLines(end)

	for omitted, linesEach := 0, maxCheckLines; ; {
		text := sc.draw(func(sc screen, s status.Status) { sc.showOverview(s, checks, linesEach, omitted) }, s)
		switch {
		case sc.countLines(text) <= room, len(checks) == 0:
			return text + end
		case linesEach > 1:
			linesEach--
		default:
			checks = withoutLeastUrgent(checks)
			omitted++
		}
	}
}

// withoutLeastUrgent leaves out the last warning, or else the last check that has passed, or else the last error.
func withoutLeastUrgent(checks []check) []check {
	for _, color := range []style{yellow, green, red} {
		for i, c := range slices.Backward(checks) {
			if c.color == color {
				return slices.Delete(checks, i, i+1)
			}
		}
	}
	return nil
}

func (sc screen) showOverview(s status.Status, checks []check, linesEach, omitted int) {
	for _, line := range Wrap("", "", sc.wordVerdict(s), sc.width) {
		sc.line("%s", sc.paint(bold, line))
	}
	sc.line("")

	for _, c := range checks {
		sc.showCheck(c, linesEach)
	}

	switch {
	case omitted > 0:
		sc.line("Add -o wide for %s more, and for all details and remedies.", omitted)
	case slices.ContainsFunc(checks, func(c check) bool { return c.color != green }):
		sc.line("Add -o wide for all details and remedies.")
	}
}

// showCheck ends a text that needs more lines after a whole word.
func (sc screen) showCheck(c check, mostLines int) {
	const indent, ellipsis = "  ", " ..."
	lines := Wrap(indent, indent, plain(c.text), sc.width)
	if len(lines) > mostLines {
		last := Wrap(indent, indent, lines[mostLines-1], sc.width-len(ellipsis))[0]
		lines = append(lines[:mostLines-1], last+ellipsis)
	}

	text := strings.TrimPrefix(strings.Join(lines, "\n"), indent)
	sc.line("%s %s", sc.paint(c.color, marks[c.color]), markup(text))
}

// wordVerdict says in one sentence what the exit code says.
func (sc screen) wordVerdict(s status.Status) string {
	var where string
	if sc.about.namespace != "" {
		where = " in namespace " + sc.about.namespace
	}
	atRisk := countPods(s.Pods, isAtRisk)
	protected := len(s.Pods) - atRisk - countPods(s.Pods, isLeftOut)

	switch {
	case s.DownElsewhere > 0:
		return "Down now in other namespaces (add -A): " + Count(s.DownElsewhere, "pod") + "."
	case len(s.Pods) == 0 && !allSurveyed(s):
		return "It is not known which pods are protected."
	case len(s.Pods) == 0 && exitCode(s, sc.about) != 0:
		return "There is no stateful pod" + where + ", but there is a problem."
	case len(s.Pods) == 0:
		return "There is no stateful pod" + where + "."
	case len(listDownNodes(s)) > 0 && atRisk > 0:
		return fmt.Sprintf("No pod is down. With %s down, protected%s: %d of %s.", Count(len(listDownNodes(s)), "node"), where, protected, Count(len(s.Pods), "stateful pod"))
	case atRisk > 0:
		return fmt.Sprintf("Not protected%s: %d of %s.", where, atRisk, Count(len(s.Pods), "stateful pod"))
	case exitCode(s, sc.about) != 0:
		return fmt.Sprintf("Protected%s: %d of %s, but there is a problem.", where, protected, Count(len(s.Pods), "stateful pod"))
	}
	return fmt.Sprintf("Protected%s: %d of %s.", where, protected, Count(len(s.Pods), "stateful pod"))
}

func countPods(pods []status.Pod, matches func(status.Pod) bool) (n int) {
	for _, pod := range pods {
		if matches(pod) {
			n++
		}
	}
	return n
}
