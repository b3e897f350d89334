package statuscmd

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func (sc screen) showDown(s status.Status) {
	if len(s.Down) > 0 {
		sc.line("%s", sc.paint(bold, "Down now: "+count(len(s.Down), "pod")))
	}
	for _, o := range firstRows(sc, s.Down) {
		sc.line("  %s for %s (%s, %s)", sc.paint(red, o.Namespace+"/"+o.Name), sc.age(o.Since), cmp.Or(failures[o.Failure], string(o.Failure)), o.Node)
		step := string(o.Step)
		if o.Blocked && o.Step != status.Refused {
			step += ", blocked"
		}
		if o.Reason != "" {
			step += " (" + o.Reason + ")"
		}
		sc.detail("Step:", step)
		sc.detail("Why:", o.Message)
		sc.detail("Error:", o.LastError)
		sc.detail("Remedy:", o.Remedy)
		if o.Command != "" {
			sc.line("    Command:  %s", sc.paint(bold, o.Command)) // never wrapped, so that it can be copied
		}
	}
	sc.showOmitted(2, len(s.Down))
	if s.DownElsewhere > 0 {
		sc.line("%s", sc.paint(red, "Down in other namespaces (add -A): "+count(s.DownElsewhere, "pod")))
	}
	if len(s.Down)+s.DownElsewhere > 0 {
		sc.line("")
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
