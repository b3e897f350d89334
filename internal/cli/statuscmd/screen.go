package statuscmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Without -o wide, a list has this many rows or names, and sentences wrap.
const (
	rowsShown  = 5
	namesShown = 3
	minWidth   = 60
	maxWidth   = 100
	// defaultWidth and defaultHeight are those of a screen that is no terminal. Of 24 lines, one has the command.
	defaultWidth  = 80
	defaultHeight = 23
	// outageLines is the height of the screen while one pod is down. Causes are shortened to fit, and remedies are not.
	outageLines   = 12
	maxCauseLines = 5
	// recentFor is how long a finished move is shown before the forecast.
	recentFor = time.Hour
	// measuredWithin is how long after a move the leader is still expected to record the recovery.
	measuredWithin = 5 * time.Minute
)

// The columns in which values begin.
const (
	settingColumn  = len("  Unmonitored nodes:  ")
	coverageColumn = len("  In other namespaces (add -A):   ")
	detailColumn   = len("    Example:  ")
)

// screen prints a status for people.
type screen struct {
	printer
	about subject
	now   time.Time
	wide  bool
	// watches is true for a frame of --watch.
	watches bool
	// height is how many lines of a terminal the screen may fill.
	height int
	// rows is the length of a list that is not wide; 0 for rowsShown.
	rows int
	// causeLines is how many lines an explanation or an error may take; 0 for any number.
	causeLines int
	// breakersClosed is true if no installation has an open or a half-open circuit breaker.
	breakersClosed bool
}

// render returns the screen's text. Only a wide screen, and that of a named object, may be higher than sc.height.
func (sc screen) render(s status.Status) string {
	sc.breakersClosed = !slices.ContainsFunc(s.Instances, func(in status.Instance) bool { return strings.HasSuffix(in.Breaker.State, "open") })

	switch {
	case len(s.Down) > 0 && !sc.wide:
		return sc.renderOutages(s)
	case sc.about.hasNextStep() && !sc.wide:
		return sc.renderOverview(s)
	}

	body, end := sc.draw(screen.showAll, s), sc.formatEnd(s)
	if sc.watches && sc.height > 0 {
		body = sc.cut(body, sc.height-sc.countLines(end))
	}
	return body + end
}

// renderOutages shortens the causes, and then the list, until the screen fits. It never shortens a remedy.
func (sc screen) renderOutages(s status.Status) (text string) {
	height := min(outageLines*len(s.Down), cmp.Or(sc.height, defaultHeight))
	for sc.rows = rowsShown; sc.rows > 0; sc.rows-- {
		for sc.causeLines = maxCauseLines; sc.causeLines > 0; sc.causeLines-- {
			if text = sc.draw(screen.showOutages, s); sc.countLines(text) <= height {
				return text
			}
		}
	}
	return text
}

func (sc screen) draw(show func(screen, status.Status), s status.Status) string {
	var text strings.Builder
	sc.columns = tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	show(sc, s)
	_ = sc.columns.Flush() // A Builder never fails.
	return strings.TrimPrefix(text.String(), "\n")
}

func (sc screen) showAll(s status.Status) {
	sc.showDown(s)
	var moves []status.Move
	var waits []status.Wait
	var past []status.PastMove
	for _, in := range s.Instances {
		moves, waits, past = append(moves, in.Moves...), append(waits, in.Waits...), append(past, in.PastMoves...)
	}
	if slices.ContainsFunc(past, func(m status.PastMove) bool { return sc.now.Sub(m.Ended) < recentFor }) {
		sc.showPastMoves(past)
		past = nil
	}
	for _, in := range s.Instances {
		sc.showInstance(in)
	}
	if len(s.Instances) > 0 {
		switch {
		case len(s.Pods) == 0 && !allSurveyed(s):
			sc.heading("It is not known which pods are protected")
		case sc.about.pod != "":
			sc.showPod(s)
		default:
			sc.showProtection(s)
		}
	}
	sc.showMoves(moves)
	sc.showWaits(waits)
	sc.showPastMoves(past)
	sc.showProblems(problemsOf(s.Instances))
}

func (sc screen) heading(text string) { sc.line("\n%s", sc.paint(bold, text)) }

func (sc screen) setting(label, format string, args ...any) {
	sc.field(settingColumn, "  "+label, format, args...)
}

// detail explains the line above it, unless text is empty.
func (sc screen) detail(label, text string) {
	if text != "" {
		sc.field(detailColumn, "    "+label, "%s", text)
	}
}

func (sc screen) showInstance(in status.Instance) {
	title := "ha-sidecar beside " + in.Name
	if in.Name == volume.ClusterName {
		title = "ha-sidecar cluster"
	}
	if in.Namespace != "" {
		title += ", in namespace " + in.Namespace
	}
	sc.heading(title)
	var idle markup
	if !in.Acting {
		idle = ", " + sc.paint(red, "not acting")
	}
	switch {
	case in.Mode == "" && in.Leader == "":
		sc.setting("Leader:", "%s", sc.paint(red, "none"))
		return
	case in.Mode == "":
		sc.setting("Leader:", "%s, %s", in.Leader, sc.paint(red, "no answer"))
		return
	case in.Leader == "": // --address, where a standby answers too
		sc.setting("Version:", "%s%s", in.Version, idle)
	default:
		sc.setting("Leader:", "%s (%s)%s", in.Leader, in.Version, idle)
	}
	if len(in.Controllers) > 0 {
		sc.setting("Controllers:", "%s", strings.Join(in.Controllers, ", "))
	}
	if in.LeftToCluster {
		sc.setting("Failover:", "left to ha-sidecar cluster")
		return
	}
	sc.showMode(in)
	switch {
	case !in.Acting || in.Mode == "off":
		return
	case in.SurveyedAt.IsZero():
		sc.setting("Pods:", "%s, because the leader is still reading the cluster, or is stopping; ask again in a few seconds", sc.paint(yellow, "not counted yet"))
		return
	case sc.now.Sub(in.SurveyedAt) > time.Minute && sc.about.isEverything():
		sc.setting("Pods:", "counted %s ago, and again on the nodes that have changed; pod/NAME and node/NAME are always current", sc.age(in.SurveyedAt))
	}
	sc.showBreaker(in.Breaker, in.Nodes)
	sc.showDeadNodes(in.Nodes)
	sc.showNodes(in.Nodes, in.Waits)
}

func (sc screen) showMode(in status.Instance) {
	mode, scope := yellow, ""
	if in.Mode == "enforce" {
		mode = green
	}
	if in.Scope == "opt-in" {
		scope = ", for pods that opt in"
	}
	sc.setting("Mode:", "%s%s", sc.paint(mode, in.Mode), scope)
	sc.setting("Fence:", "%s", in.Fence)
	if in.NodeFailure != "" {
		sc.setting("A node is dead:", "%s", describeNodeFailure(in.NodeFailure))
	}
}

func (sc screen) showBreaker(b status.Breaker, nodes []status.Node) {
	// The limit also leaves out a node that is off or cordoned. Without it, the numbers would not add up to the cluster.
	b.Excluded = slices.Clone(b.Excluded)
	for _, n := range nodes {
		if !n.NotReadySince.IsZero() && !slices.Contains(b.Failing, n.Name) && !slices.Contains(b.Excluded, n.Name) {
			b.Excluded = append(b.Excluded, n.Name)
		}
	}

	failing := fmt.Sprintf("%d of %s failing, limit %d", len(b.Failing), Count(b.Nodes, "node"), b.Limit)
	if down := len(b.Excluded); down > 0 {
		failing = fmt.Sprintf("%d of %s down (%s); %d of the other %d failing, limit %d",
			down, Count(b.Nodes+down, "node"), sc.names(b.Excluded), len(b.Failing), b.Nodes, b.Limit)
	}
	if len(b.Failing) > 0 {
		failing += " (" + sc.names(b.Failing) + ")"
	}
	const label = "Circuit breaker:"
	switch {
	case b.Limit < 0:
		sc.setting(label, "off")
	case b.State == "open":
		sc.setting(label, "%s until a trial move at %s", sc.paint(red, b.State), b.Until.UTC().Format("15:04:05 UTC"))
		sc.setting("", "%s", failing)
	case b.State == "half-open":
		sc.setting(label, "%s; %s", sc.paint(yellow, b.State), failing)
	default:
		sc.setting(label, "%s; %s", b.State, failing)
	}
}

func (sc screen) showDeadNodes(nodes []status.Node) {
	dead := slices.DeleteFunc(slices.Clone(nodes), func(n status.Node) bool { return n.NotReadySince.IsZero() })
	label := "Not Ready:"
	for _, n := range firstRows(sc, dead) {
		sc.setting(label, "%s for %s", sc.paint(red, n.Name), sc.age(n.NotReadySince))
		label = ""
	}
	sc.showOmitted(settingColumn, len(dead))
}

// showNodes says "none" only if it has been given all nodes.
func (sc screen) showNodes(nodes []status.Node, waits []status.Wait) {
	held := slices.DeleteFunc(slices.Clone(nodes), func(n status.Node) bool { return n.Hold == "" })
	label := "Held nodes:"
	if len(held) == 0 && sc.about.isEverything() {
		sc.setting(label, "none")
	}
	for _, n := range firstRows(sc, held) {
		if slices.ContainsFunc(waits, func(w status.Wait) bool { return w.Node == n.Name && strings.HasPrefix(n.Hold, w.Message) }) {
			n.Hold = `see "Nodes that wait"`
		}
		sc.setting(label, "%s for %s: %s", sc.paint(yellow, n.Name), sc.age(n.HeldSince), n.Hold)
		label = ""
	}
	sc.showOmitted(settingColumn, len(held))
	var unmonitored []string
	for _, n := range nodes {
		if n.Unmonitored != "" {
			unmonitored = append(unmonitored, n.Name)
		}
	}
	if len(unmonitored) > 0 || sc.about.isEverything() {
		sc.setting("Unmonitored nodes:", "%s", cmp.Or(sc.names(unmonitored), "none"))
	}
}

// problemsOf lists once what several installations report.
func problemsOf(instances []status.Instance) (problems []status.Problem) {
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
	return problems
}

// showProblems lists errors first.
func (sc screen) showProblems(problems []status.Problem) {
	if len(problems) == 0 {
		return
	}
	sc.heading("Problems")
	for _, warning := range []bool{false, true} {
		some := slices.DeleteFunc(slices.Clone(problems), func(p status.Problem) bool { return p.Warning != warning })
		for _, p := range firstRows(sc, some) {
			if warning {
				sc.line("  %s (warning)", sc.paint(yellow, p.Code))
			} else {
				sc.line("  %s", sc.paint(red, p.Code))
			}
			sc.detail("What:", p.Message)
			sc.detail("Remedy:", p.Remedy)
		}
		sc.showOmitted(2, len(some))
	}
}

// firstRows returns the rows that fit on the screen. showOmitted counts the others.
func firstRows[T any](sc screen, rows []T) []T {
	if sc.wide {
		return rows
	}
	return rows[:min(len(rows), cmp.Or(sc.rows, rowsShown))]
}

func (sc screen) showOmitted(column, rows int) {
	if omitted := rows - cmp.Or(sc.rows, rowsShown); !sc.wide && omitted > 0 {
		sc.field(column, "", "and %s more: add -o wide", omitted)
	}
}

func (sc screen) names(names []string) string { return sc.firstNames(names, namesShown) }

func (sc screen) firstNames(names []string, shown int) string {
	if !sc.wide && len(names) > shown {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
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
