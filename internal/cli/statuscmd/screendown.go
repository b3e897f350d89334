package statuscmd

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/internal/report/survey"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// urgentProblems can explain an outage, or put data at risk during one. The most urgent comes first.
var urgentProblems = []string{
	status.NoLeader, status.Unreachable, status.NoEndpoint, status.LeaseBlocked, status.DriverNotReady,
	status.AttacherDown, status.WebhookDown, status.AddonsDown, status.MissingPermission, status.PowerTestUnfinished, status.DownUnread,
	status.PowerWrongMachine, status.PowerTestFailed, status.FenceTestFailed, status.FenceAddressAssumed,
	status.KeepOffNotInForce, status.FenceHitsCephDaemons,
}

// mayNeedUser reports whether an outage is not known to end by itself.
func mayNeedUser(o status.Outage) bool { return o.Next == "" || o.Blocked || o.Remedy != "" }

// showOutages is the whole screen while a pod is down. It explains the most urgent problem, and names the others.
func (sc screen) showOutages(s status.Status) {
	sc.showDown(s)
	first, rank, codes := status.Problem{}, len(urgentProblems), sets.New[string]()
	for _, p := range problemsOf(s.Instances) {
		if repeatsOutage(p, s.Down) {
			continue
		}
		i := slices.Index(urgentProblems, p.Code)
		if i >= 0 && i < rank {
			first, rank = p, i
		}
		if i >= 0 || !p.Warning {
			codes.Insert(p.Code)
		}
	}
	sc.showCause("  Problem:", move.Join(": ", first.Code, first.Message))
	if sc.causeLines > 1 && slices.ContainsFunc(s.Down, mayNeedUser) {
		sc.detail("Remedy:", first.Remedy)
	}
	if others := sets.List(codes.Delete(first.Code)); len(others) > 0 {
		sc.field(len("Add "), "Add", "-o wide for all details, and for other problems: %s", sc.paint(red, strings.Join(others, ", ")))
	} else {
		sc.line("Add -o wide for all details.")
	}
}

// repeatsOutage reports whether a problem only says that the wait of one of the outages is overdue.
func repeatsOutage(p status.Problem, down []status.Outage) bool {
	return p.Code == status.WaitOverdue && slices.ContainsFunc(down, func(o status.Outage) bool {
		return strings.Contains(p.Message, survey.OverdueClause(o.Reason, o.Node))
	})
}

func (sc screen) showDown(s status.Status) {
	if len(s.Down) > 0 {
		switch title := sc.paint(bold, "Down now: "+Count(len(s.Down), "pod")); {
		case slices.ContainsFunc(s.Down, mayNeedUser):
			sc.line("%s", title)
		case s.DownElsewhere > 0:
			sc.line("%s. No action is needed in this namespace.", title)
		default:
			sc.line("%s. No action is needed.", title)
		}
	}
	paging := slices.DeleteFunc(slices.Clone(s.Down), func(o status.Outage) bool { return !o.Pages })
	others := slices.DeleteFunc(slices.Clone(s.Down), func(o status.Outage) bool { return o.Pages })
	sc.showMerged(slices.Concat(paging, others))
	if s.DownElsewhere > 0 {
		sc.line("%s", sc.paint(red, "Down in other namespaces (add -A): "+Count(s.DownElsewhere, "pod")))
	}
}

// showMerged prints each answer once.
func (sc screen) showMerged(outages []status.Outage) {
	var answers []string
	groups := map[string][]status.Outage{}
	for _, o := range outages {
		answer := sc.answerOf(o)
		if groups[answer] == nil {
			answers = append(answers, answer)
		}
		groups[answer] = append(groups[answer], o)
	}

	omitted := len(outages)
	for _, answer := range firstRows(sc, answers) {
		sc.showOutage(groups[answer])
		omitted -= len(groups[answer])
	}
	if omitted > 0 {
		sc.field(2, "", "and %s more: add -o wide", omitted)
	}
}

// answerOf returns what the outages of one entry have in common. Unless the screen is wide, they may differ in the
// names of pod and node.
func (sc screen) answerOf(o status.Outage) string {
	parts := []string{string(o.Failure), stepOf(o), o.Next}
	advice := withoutNames(adviceOf(o), podName(o), o.Name, "-n "+o.Namespace, o.Node)
	switch {
	case sc.wide:
		parts = append(parts, o.Message, o.LastError, adviceOf(o))
	case isOfMassFailure(o) && o.Failure == status.DeadNode:
		parts = []string{o.Reason, advice}
	case isOfMassFailure(o): // The message names the driver. Its pods are at different steps, because of the trials.
		parts = []string{o.Reason, o.Message}
	case o.Reason == string(move.MountFails) && o.Command == "": // The errors differ, because each names its volume.
		parts = append(parts, advice)
	case mayNeedUser(o):
		parts = append(parts, withoutNames(o.Message, podName(o)), o.LastError, advice)
	default:
		parts = append(parts, o.Node)
	}
	return strings.Join(parts, "\n")
}

func isOfMassFailure(o status.Outage) bool {
	return o.Reason == string(move.BreakerOpen) || o.Reason == string(move.BreakerHalfOpen)
}

// wholeName matches a word or a name. A namespace includes kubectl's -n, which sets it apart from a word such as "node".
var wholeName = regexp.MustCompile(`(-n )?\w+([./-]+\w+)*`)

// withoutNames removes names from a text, except where they are parts of longer ones.
func withoutNames(text string, names ...string) string {
	return wholeName.ReplaceAllStringFunc(text, func(word string) string {
		if slices.Contains(names, word) {
			return ""
		}
		return word
	})
}

func adviceOf(o status.Outage) string { return o.Remedy + "\n" + o.Command }

// remedyOf returns the remedy of a group's first pod, and says whether to repeat it for each pod or for each node.
func remedyOf(group []status.Outage) string {
	first, repeat := group[0], ""
	for _, o := range group {
		switch {
		case adviceOf(o) == adviceOf(first):
			continue
		case withoutNames(adviceOf(o), o.Node) == withoutNames(adviceOf(first), first.Node):
			repeat = "for each node, as for " + first.Node + ": "
		default:
			return "for each pod, as for " + podName(first) + ": " + first.Remedy
		}
	}
	return repeat + first.Remedy
}

func podName(o status.Outage) string { return move.Join("/", o.Namespace, o.Name) }

// stepOf names the step. It adds the reason if the move waits or is not on time.
func stepOf(o status.Outage) string {
	step := string(o.Step)
	if o.Blocked && o.Step != status.Refused {
		step += ", blocked"
	}
	if isExplained(o) && o.Reason != "" && o.Reason != string(o.Step) {
		step += " (" + o.Reason + ")"
	}
	return step
}

// isExplained reports whether the screen says why a pod is down. A step that is on time needs no explanation, but the
// word Waiting alone says nothing.
func isExplained(o status.Outage) bool { return mayNeedUser(o) || o.Step == status.Waiting }

// showOutage explains a group by its first pod.
func (sc screen) showOutage(group []status.Outage) {
	var names []string
	o, color, nodes := group[0], yellow, sets.New[string]()
	for _, member := range group {
		names = append(names, podName(member))
		nodes.Insert(member.Node)
	}
	nodes.Delete("") // A pod may have no node yet.
	if isOfMassFailure(o) && !sc.wide {
		o.Step = status.Waiting // The first pod may be a trial, and its step says nothing about the others.
	}
	if mayNeedUser(o) {
		color = red
	}
	title := sc.paint(color, sc.names(names))
	if !o.Since.IsZero() {
		title += markupf(" for %s", sc.age(o.Since))
	}
	failure := move.Join(", ", cmp.Or(failures[o.Failure], string(o.Failure)), sc.names(sets.List(nodes)))
	sc.field(2, "", "%s (%s): %s", title, failure, stepOf(o))
	if sc.wide || isExplained(o) {
		sc.showCause("    Why:", o.Message)
	}
	showsError := sc.wide || mayNeedUser(o)
	if showsError && !strings.Contains(o.Message, o.LastError) {
		sc.showCause("    Error:", o.LastError)
	}
	if !o.NextBy.IsZero() {
		sc.detail("Next:", o.Next+", within "+duration.HumanDuration(max(o.NextBy.Sub(sc.now), time.Second)))
	}
	sc.detail("Remedy:", remedyOf(group))
	if o.Command != "" {
		sc.line("    Command:  %s", sc.paint(bold, o.Command)) // never wrapped, so that it can be copied
	}
}

// showCause leaves out the middle of a text that is too long, because a wrapped error ends with its deepest cause.
func (sc screen) showCause(label, text string) {
	whole := []rune(plain(text))
	for keep := min(len(whole), sc.causeLines*(sc.width-detailColumn)); keep > 0; keep-- {
		if keep < len(whole) {
			text = string(whole[:keep/2]) + " [...] " + string(whole[len(whole)-keep/2:])
		}
		if len(sc.wrap(detailColumn, label, markup(plain(text)))) <= sc.causeLines {
			break
		}
	}
	if text != "" {
		sc.field(detailColumn, label, "%s", text)
	}
}

func (sc screen) showWaits(waits []status.Wait) {
	if len(waits) == 0 {
		return
	}
	sc.heading("Nodes that wait")
	for _, w := range firstRows(sc, waits) {
		var overdue markup
		if outage.IsOverdue(w, sc.now) {
			overdue = ", " + sc.paint(red, "overdue")
		}
		sc.line("  %s for %s (%s)%s", sc.paint(yellow, w.Node), sc.age(w.Since), w.Reason, overdue)
		sc.detail("Why:", w.Message)
		sc.detail("Error:", w.LastError)
		sc.detail("Remedy:", w.Remedy)
	}
	sc.showOmitted(2, len(waits))
}
