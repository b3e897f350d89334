package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Without -o wide, a list has this many rows or names.
const (
	rowsShown  = 5
	namesShown = 3
)

// screen prints a status for people.
type screen struct {
	printer
	now  time.Time
	wide bool
}

func newScreen(w io.Writer, now time.Time, wide, color bool) screen {
	return screen{newPrinter(w, color), now, wide}
}

func (sc screen) show(s status.Status, about subject) error {
	var moves []status.Move
	var past []status.PastMove
	for i, in := range s.Instances {
		if i > 0 {
			sc.linef("")
		}
		sc.showInstance(in)
		moves, past = append(moves, in.Moves...), append(past, in.PastMoves...)
	}
	slices.SortStableFunc(past, func(a, b status.PastMove) int { return b.Ended.Compare(a.Ended) })
	if about.pod != "" {
		sc.showPod(s, about)
	} else if len(s.Pods) > 0 || slices.ContainsFunc(s.Instances, func(in status.Instance) bool { return !in.SurveyedAt.IsZero() }) {
		sc.showProtection(s, about)
	}
	sc.showMoves(moves)
	sc.showPastMoves(past)
	sc.showProblems(s.Instances)
	return sc.columns.Flush()
}

func (sc screen) heading(text string) { sc.linef("\n%s", sc.paint(bold, text)) }

func (sc screen) showInstance(in status.Instance) {
	title := "ha-sidecar beside " + in.Name
	if in.Name == "cluster" {
		title = "ha-sidecar cluster"
	}
	sc.linef("%s, namespace %s", sc.paint(bold, strings.TrimSpace(title)), in.Namespace)
	leader := cmp.Or(in.Leader, "this process")
	switch {
	case in.Mode == "" && in.Leader == "":
		sc.linef("  Leader:\t%s", sc.paint(red, "none"))
		return
	case in.Mode == "":
		sc.linef("  Leader:\t%s, %s", leader, sc.paint(red, "no answer"))
		return
	case !in.Acting:
		sc.linef("  Leader:\t%s (%s), %s", leader, in.Version, sc.paint(red, "not acting"))
	default:
		sc.linef("  Leader:\t%s (%s)", leader, in.Version)
	}
	mode, scope := yellow, ""
	if in.Mode == "enforce" {
		mode = green
	}
	if in.Scope == "opt-in" {
		scope = ", for pods that opt in"
	}
	sc.linef("  Mode:\t%s%s", sc.paint(mode, in.Mode), scope)
	sc.linef("  Fence:\t%s", in.Fence)
	switch age := sc.now.Sub(in.SurveyedAt); {
	case !in.Acting || in.Mode == "off":
		return
	case in.SurveyedAt.IsZero():
		sc.linef("  Pods:\t%s", sc.paint(yellow, "not counted yet, because the leader is still reading the cluster"))
		return
	case age > time.Minute:
		sc.linef("  Pods:\tcounted %s ago; status pod/NAME and node/NAME are always current", duration.HumanDuration(age))
	}
	sc.showBreaker(in.Breaker)
	sc.showNodes(in.Nodes)
}

func (sc screen) showBreaker(b status.Breaker) {
	failing := fmt.Sprintf("%d of %s failing, %d may", len(b.Failing), count(b.Nodes, "node"), b.Limit)
	if len(b.Failing) > 0 {
		failing += " (" + sc.names(b.Failing) + ")"
	}
	switch {
	case b.Limit < 0:
		sc.linef("  Circuit breaker:\toff")
	case b.State == "open":
		sc.linef("  Circuit breaker:\t%s until a trial at %s; %s", sc.paint(red, b.State), b.Until.UTC().Format("15:04:05 UTC"), failing)
	case b.State == "half-open":
		sc.linef("  Circuit breaker:\t%s; %s", sc.paint(yellow, b.State), failing)
	default:
		sc.linef("  Circuit breaker:\t%s; %s", b.State, failing)
	}
}

func (sc screen) showNodes(nodes []status.Node) {
	held := slices.DeleteFunc(slices.Clone(nodes), func(n status.Node) bool { return n.Hold == "" })
	if len(held) == 0 {
		sc.linef("  Held nodes:\tnone")
	}
	label := "Held nodes:"
	for _, n := range firstRows(sc, held) {
		sc.linef("  %s\t%s for %s: %s", label, sc.paint(yellow, n.Name), sc.age(n.HeldSince), n.Hold)
		label = ""
	}
	sc.showOmitted("\t", len(held))
	var unmonitored []string
	for _, n := range nodes {
		if n.Unmonitored != "" {
			unmonitored = append(unmonitored, n.Name)
		}
	}
	sc.linef("  Unmonitored nodes:\t%s", cmp.Or(sc.names(unmonitored), "none"))
}

func (sc screen) showMoves(moves []status.Move) {
	if len(moves) == 0 {
		return
	}
	sc.heading("Moves in progress")
	for _, m := range firstRows(sc, moves) {
		since := ""
		if !m.Since.IsZero() {
			since = ", decided " + sc.age(m.Since) + " ago"
		}
		sc.linef("  %s on %s: %s%s", cmp.Or(sc.names(m.Pods), "volume "+sc.names(m.Volumes)), cmp.Or(m.Node, "all nodes"), sc.paint(yellow, string(m.Step)), since)
		if m.Message != "" {
			sc.linef("      %s: %s", cmp.Or(m.Reason, "Error"), m.Message)
		}
	}
	sc.showOmitted("", len(moves))
}

func (sc screen) showPastMoves(moves []status.PastMove) {
	if len(moves) == 0 {
		return
	}
	sc.heading("Recent moves")
	sc.linef("  WHEN\tPODS\tFAILURE\tFROM\tTO\tBY\tTOOK")
	for _, m := range firstRows(sc, moves) {
		sc.linef("  %s (%s ago)\t%s\t%s\t%s\t%s\t%s\t%s", m.Ended.UTC().Format("2006-01-02 15:04 UTC"), sc.age(m.Ended), cmp.Or(sc.names(m.Pods), "claim "+sc.names(m.Claims)),
			failures[m.Failure], m.From, cmp.Or(m.To, "-"), cmp.Or(ways[m.Way], string(m.Way)), m.Ended.Sub(m.Began).Round(100*time.Millisecond))
	}
	sc.showOmitted("", len(moves))
}

// showProblems lists errors first, and once what several installations report.
func (sc screen) showProblems(instances []status.Instance) {
	var problems []status.Problem
	for _, in := range instances {
		for _, p := range in.Problems {
			if len(instances) > 1 && !strings.HasSuffix(p.Code, "Annotation") {
				p.Message = in.Name + ": " + p.Message
			}
			if !slices.Contains(problems, p) {
				problems = append(problems, p)
			}
		}
	}
	if len(problems) == 0 {
		return
	}
	sc.heading("Problems")
	for _, warning := range []bool{false, true} {
		some := slices.DeleteFunc(slices.Clone(problems), func(p status.Problem) bool { return p.Warning != warning })
		for _, p := range firstRows(sc, some) {
			code := sc.paint(red, p.Code)
			if warning {
				code = sc.paint(yellow, p.Code+" (warning)")
			}
			sc.linef("  %s: %s", code, p.Message)
			sc.linef("      Remedy: %s", p.Remedy)
		}
		sc.showOmitted("", len(some))
	}
}

// firstRows returns the rows that fit on the screen. showOmitted counts the others.
func firstRows[T any](sc screen, rows []T) []T {
	if sc.wide {
		return rows
	}
	return rows[:min(len(rows), rowsShown)]
}

func (sc screen) showOmitted(indent markup, rows int) {
	if !sc.wide && rows > rowsShown {
		sc.linef("  %sand %s more: add -o wide", indent, rows-rowsShown)
	}
}

func (sc screen) names(names []string) string {
	if !sc.wide && len(names) > namesShown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namesShown], ", "), len(names)-namesShown)
	}
	return strings.Join(names, ", ")
}

// age is 0s for a time that is ahead of this machine's clock.
func (sc screen) age(t time.Time) string {
	if t.IsZero() {
		return "an unknown time"
	}
	return duration.HumanDuration(max(sc.now.Sub(t), 0))
}
