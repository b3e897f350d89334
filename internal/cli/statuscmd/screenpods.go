package statuscmd

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

var (
	failures = map[status.Failure]string{status.LostPath: "lost path", status.DeadNode: "dead node", status.Stuck: "stuck"}
	ways     = map[status.Way]string{status.Eviction: "eviction", status.Fence: "fence", status.PowerFence: "power fence", status.MachineOff: "machine off"}
)

// forecasts are the failures that a leader assumes, in the order of outcomesOf.
var forecasts = [...]struct{ name, label string }{
	{"lost path", "  If the volume were lost:"},
	{"hang", "  If the machine hung:"},
	{"stop", "  If its platform stopped it:"},
	{"power loss", "  If its cord were pulled:"},
}

// decisive is how many of the forecasts count for the exit code.
const decisive = 2

func outcomesOf(p status.Pod) [len(forecasts)]status.Outcome {
	return [...]status.Outcome{p.LostPath, p.DeadNode, p.Stopped, p.PowerLoss}
}

func coveragesOf(p status.Protection) [len(forecasts)]status.Coverage {
	return [...]status.Coverage{p.LostPath, p.DeadNode, p.Stopped, p.PowerLoss}
}

func (sc screen) showProtection(s status.Status) {
	var where string
	if sc.about.node != "" {
		where = " on node " + sc.about.node
	}
	if sc.about.workload.name != "" {
		where = " of " + sc.about.workload.String()
	}
	if sc.about.namespace != "" {
		where += " in namespace " + sc.about.namespace
	}
	sc.heading(fmt.Sprintf("Stateful pods%s: %d", cmp.Or(where, " in all namespaces"), s.Protection.Pods))
	leftOut := countPods(s.Pods, isLeftOut)
	for i, c := range coveragesOf(s.Protection) {
		if c.Protected+c.Observed+len(c.Blocked) > 0 {
			color, count, notes := wordCoverage(i, c, s.Protection.Pods, leftOut)
			sc.field(coverageColumn, forecasts[i].label, "%s%s", sc.paint(color, count), notes)
		}
	}
	if other := s.Elsewhere; other.Pods > 0 {
		sc.field(coverageColumn, "  In other namespaces (add -A):", "%s; %s would move after a lost volume, %s after a hang",
			Count(other.Pods, "pod"), other.LostPath.Protected, other.DeadNode.Protected)
	}
	listsPods := sc.wide || sc.about.node != "" || sc.about.workload.name != ""
	if len(s.Pods) > 0 && listsPods {
		sc.showTable(s.Pods)
	}
	sc.showBlocked(s.Pods)
}

// wordCoverage says how many pods would move in one forecast, and what else there is to know of the others.
func wordCoverage(forecast int, c status.Coverage, pods, leftOut int) (color style, count, notes string) {
	color = green
	if c.Observed > 0 {
		color, notes = yellow, fmt.Sprintf("; enforce would move %d", c.Protected+c.Observed)
	}
	if c.Protected+c.Observed+leftOut < pods {
		color = severity(forecast)
	}
	if leftOut > 0 {
		notes += fmt.Sprintf("; %d left out on purpose", leftOut)
	}
	return color, fmt.Sprintf("%d of %d would move", c.Protected, pods), notes
}

// severity is the color of a forecast in which a pod stays.
func severity(forecast int) style {
	if forecast < decisive {
		return red
	}
	return yellow
}

func (sc screen) showTable(pods []status.Pod) {
	row := func(pod, node string, cell func(forecast int) markup) {
		line := markupf("  %s\t%s", pod, node)
		for i := range forecasts {
			if i < decisive || sc.wide {
				line += "\t" + cell(i)
			}
		}
		sc.line("%s", line)
	}
	sc.line("")
	row("POD", "NODE", func(i int) markup { return sc.paint(normal, strings.ToUpper(forecasts[i].name)) })
	for _, p := range pods {
		row(p.Namespace+"/"+p.Name, p.Node, func(i int) markup { return sc.summarize(p, outcomesOf(p)[i]) })
	}
}

func (sc screen) summarize(pod status.Pod, o status.Outcome) markup {
	switch {
	case o.Result == "":
		return sc.paint(normal, "-")
	case o.Result == status.Unknown:
		return sc.paint(red, "unknown")
	case o.Unproven:
		return sc.paint(red, "unproven ("+ways[o.Way]+")")
	case o.SecondWriter:
		return sc.paint(red, "would get a second writer ("+sc.obstacle(obstacleOf(o))+")")
	case o.Replaced && !o.Observed:
		return sc.paint(yellow, "Kubernetes would replace it ("+sc.obstacle(o.Reason)+")")
	case isLeftOut(pod):
		return sc.paint(normal, "would stay ("+o.Reason+")")
	case !o.Protected() && !o.Observed:
		return sc.paint(red, "would stay ("+sc.obstacle(o.Reason)+")")
	}
	color, text := green, "would move"
	if o.Observed {
		color, text = yellow, "enforce would move"
	}
	if o.Result == status.Delayed {
		text += " later"
	}
	return sc.paint(color, text+" ("+cmp.Or(ways[o.Way], string(o.Way))+")")
}

// obstacleOf returns why ha-sidecar would leave a pod alone.
func obstacleOf(o status.Outcome) string {
	if o.Observed && !o.Unproven {
		return string(move.OnlyObserving)
	}
	return o.Reason
}

// obstacle words the reason of a forecast, in which only the assumed failure may have opened the circuit breaker.
func (sc screen) obstacle(reason string) string {
	if reason == string(move.BreakerOpen) && sc.breakersClosed {
		return "breaker would open"
	}
	return reason
}

// cause is what the pods of a group have in common. Its color is normal if they are left out on purpose.
type cause struct {
	reason string
	color  style
	// remedy is set for the reasons in remedyVaries.
	remedy string
}

// remedyVaries lists the reasons whose pods may need different steps, such as one for each StorageClass or webhook.
var remedyVaries = []move.Reason{
	move.NoFence, move.FenceUnproven, move.NowhereToGo, move.InconsistentObjects, move.DisruptionBudget,
	move.DependencyOnOneNode, move.DependencyDown,
}

// causeOf returns why a pod is not protected in one forecast. ok is false if enforce would protect it, and it is in no
// danger meanwhile.
func causeOf(p status.Pod, forecast int) (_ cause, ok bool) {
	o := outcomesOf(p)[forecast]
	moves := o.Protected() || o.Observed
	switch {
	case o.SecondWriter:
		return cause{reason: obstacleOf(o) + ", with a second writer", color: red}, true
	case o.Result == "", moves && !o.Unproven:
		return cause{}, false
	}

	c := cause{reason: o.Reason, color: severity(forecast)}
	if o.Reason == p.DeadNode.Reason {
		c.color = red // one cause is listed once
	}
	if isLeftOut(p) {
		c.color = normal
	}
	if slices.Contains(remedyVaries, move.Reason(o.Reason)) {
		c.remedy = o.Remedy
	}
	return c, true
}

// group is the pods that one cause keeps from moving.
type group struct {
	cause
	example status.Outcome
	// differs is true if another pod has another message than the example.
	differs        bool
	pods, failures []string
}

// groupBlocked returns the largest group first, and those of pods that are left out last.
func groupBlocked(pods []status.Pod) []*group {
	groups := map[cause]*group{}
	for _, p := range pods {
		for i, o := range outcomesOf(p) {
			key, unprotected := causeOf(p, i)
			if !unprotected {
				continue
			}
			g := cmp.Or(groups[key], &group{cause: key, example: o})
			groups[key], g.differs = g, g.differs || o.Message != g.example.Message
			if name := p.Namespace + "/" + p.Name; len(g.pods) == 0 || g.pods[len(g.pods)-1] != name {
				g.pods = append(g.pods, name)
			}
			if failure := forecasts[i].name; !slices.Contains(g.failures, failure) {
				g.failures = append(g.failures, failure)
			}
		}
	}
	order := []style{red, yellow, normal}
	return slices.SortedFunc(maps.Values(groups), func(a, b *group) int {
		return cmp.Or(slices.Index(order, a.color)-slices.Index(order, b.color), len(b.pods)-len(a.pods), cmp.Compare(a.reason, b.reason), cmp.Compare(a.remedy, b.remedy))
	})
}

func (sc screen) showBlocked(pods []status.Pod) {
	groups := groupBlocked(pods)
	if len(groups) == 0 {
		return
	}
	sc.heading("Not protected")
	for _, g := range firstRows(sc, groups) {
		sc.line("  %s (%s): %s", sc.paint(g.color, sc.obstacle(g.reason)), strings.Join(g.failures, ", "), Count(len(g.pods), "pod"))
		sc.detail("Pods:", screen{}.names(g.pods)) // the table of -o wide has them all
		if g.differs {
			sc.detail("Example:", g.example.Message)
		} else {
			sc.detail("Why:", g.example.Message)
		}
		sc.detail("Remedy:", g.example.Remedy)
	}
	sc.showOmitted(2, len(groups))
}

// premise matches the start of a forecast's message that only repeats its label, such as "if node n1 died now: ".
var premise = regexp.MustCompile(`^if [^:]* now: `)

// showPod prints each answer once.
func (sc screen) showPod(s status.Status) {
	if len(s.Pods) == 0 {
		sc.heading(fmt.Sprintf("Pod %s/%s is on no node now", sc.about.namespace, sc.about.pod))
		return
	}
	p := s.Pods[0]
	sc.heading(fmt.Sprintf("Pod %s/%s on node %s", p.Namespace, p.Name, p.Node))
	outcomes := outcomesOf(p)
	for i := range outcomes {
		outcomes[i].Message = premise.ReplaceAllString(outcomes[i].Message, "")
	}
	for i, o := range outcomes {
		if o.Result == "" || slices.Contains(outcomes[:i], o) {
			continue
		}
		var same []string
		for j := i + 1; j < len(outcomes); j++ {
			if outcomes[j] == o {
				same = append(same, forecasts[j].name)
			}
		}
		label := forecasts[i].label
		if len(same) == len(outcomes)-1 {
			label, same = "  After any failure:", nil
		}
		answer := move.Join(", also after a ", string(sc.summarize(p, o)), strings.Join(same, " or a "))
		sc.field(coverageColumn, label, "%s", markup(answer))
		sc.detail("Why:", o.Message)
		sc.detail("Remedy:", o.Remedy)
	}
}
