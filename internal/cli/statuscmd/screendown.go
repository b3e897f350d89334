package statuscmd

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// isCalm reports whether pods are down, and all of them are expected back without a person.
func isCalm(s status.Status) bool {
	return len(s.Down) > 0 && !slices.ContainsFunc(s.Down, func(o status.Outage) bool { return o.Next == "" })
}

// hasFailure reports whether a node or a volume fails under a pod. A forecast is then beside the point.
func hasFailure(s status.Status) bool {
	return slices.ContainsFunc(s.Down, func(o status.Outage) bool { return o.Failure != status.Stuck })
}

// groupDown joins the pods of one failure that are at the same step, and go on by themselves.
func groupDown(down []status.Outage) (groups [][]status.Outage) {
	type state struct{ node, reason, next string }
	index := map[state]int{}
	for _, o := range down {
		key := state{o.Node, o.Reason, o.Next}
		if i, known := index[key]; known && o.Next != "" {
			groups[i] = append(groups[i], o)
			continue
		}
		index[key], groups = len(groups), append(groups, []status.Outage{o})
	}
	return groups
}

func (sc screen) showDown(s status.Status) {
	if title := sc.paint(bold, "Down now: "+count(len(s.Down), "pod")); isCalm(s) && s.DownElsewhere > 0 {
		sc.line("%s. No action is needed in this namespace.", title)
	} else if isCalm(s) {
		sc.line("%s. No action is needed.", title)
	} else if len(s.Down) > 0 {
		sc.line("%s", title)
	}
	groups := groupDown(s.Down)
	for _, group := range firstRows(sc, groups) {
		sc.showOutage(group)
	}
	sc.showOmitted(2, len(groups))
	if s.DownElsewhere > 0 {
		sc.line("%s", sc.paint(red, "Down in other namespaces (add -A): "+count(s.DownElsewhere, "pod")))
	}
}

// showOutage explains a group by its oldest pod.
func (sc screen) showOutage(group []status.Outage) {
	var names []string
	for _, o := range group {
		names = append(names, o.Namespace+"/"+o.Name)
	}
	o, color := group[0], red
	if o.Next != "" {
		color = yellow
	}
	sc.line("  %s for %s (%s, %s)", sc.paint(color, sc.names(names)), sc.age(o.Since), cmp.Or(failures[o.Failure], string(o.Failure)), o.Node)
	step := string(o.Step)
	if o.Blocked && o.Step != status.Refused {
		step += ", blocked"
	}
	if o.Reason != "" && o.Reason != string(o.Step) {
		step += " (" + o.Reason + ")"
	}
	sc.detail("Step:", step)
	sc.detail("Why:", o.Message)
	sc.detail("Error:", o.LastError)
	if o.Next != "" {
		sc.detail("Next:", o.Next+", within "+sc.timeUntil(o.NextBy))
	}
	sc.detail("Remedy:", o.Remedy)
	if o.Command != "" {
		sc.line("    Command:  %s", sc.paint(bold, o.Command)) // never wrapped, so that it can be copied
	}
}

func (sc screen) showWaits(instances []status.Instance) {
	var waits []status.Wait
	for _, in := range instances {
		waits = slices.Concat(waits, in.Waits)
	}
	if len(waits) == 0 {
		return
	}
	sc.heading("Nodes that wait")
	for _, w := range firstRows(sc, waits) {
		var overdue markup
		if !w.Deadline.IsZero() && sc.now.After(w.Deadline) {
			overdue = ", " + sc.paint(red, "overdue")
		}
		sc.line("  %s for %s (%s)%s", sc.paint(yellow, w.Node), sc.age(w.Since), w.Reason, overdue)
		sc.detail("Why:", w.Message)
		sc.detail("Error:", w.LastError)
		sc.detail("Remedy:", w.Remedy)
	}
	sc.showOmitted(2, len(waits))
}
