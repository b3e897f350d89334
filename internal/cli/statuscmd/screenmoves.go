package statuscmd

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func (sc screen) showMoves(moves []status.Move) {
	sc.showMovesUnder("Volumes that fail now, and whose pods are not moved", slices.DeleteFunc(slices.Clone(moves), func(m status.Move) bool { return m.Step != status.Refused }))
	sc.showMovesUnder("Moves in progress", slices.DeleteFunc(slices.Clone(moves), func(m status.Move) bool { return m.Step == status.Refused }))
}

// repeatsOutages reports whether all pods of a move are shown as down.
func repeatsOutages(m status.Move, down []status.Outage) bool {
	isUp := func(pod string) bool {
		return !slices.ContainsFunc(down, func(o status.Outage) bool { return o.Namespace+"/"+o.Name == pod })
	}
	return len(m.Pods) > 0 && !slices.ContainsFunc(m.Pods, isUp)
}

// showMovesUnder joins the moves that have one step and explanation, as those of a mass failure do.
func (sc screen) showMovesUnder(heading string, moves []status.Move) {
	if len(moves) == 0 {
		return
	}
	type state struct {
		step        status.Step
		reason, why string
	}
	var states []state
	subjects, first := map[state][]string{}, map[state]status.Move{}
	differs := map[state]bool{} // a remedy may name its node
	for _, m := range moves {
		key := state{m.Step, m.Reason, cmp.Or(m.Why, m.Message)} // an older leader gives only the message
		if subjects[key] == nil {
			states, first[key] = append(states, key), m // a report has its oldest move first
		}
		differs[key] = differs[key] || m.Remedy != first[key].Remedy
		subjects[key] = append(subjects[key], cmp.Or(sc.names(m.Pods), "volume "+sc.names(m.Volumes))+" on "+cmp.Or(m.Node, "all nodes"))
	}
	sc.heading(heading)
	for _, s := range firstRows(sc, states) {
		title, label := sc.paint(yellow, string(s.step)), "Error:"
		if s.reason != "" {
			title, label = markupf("%s (%s)", title, s.reason), "Why:"
		}
		if since := first[s].Since; !since.IsZero() {
			title = markupf("%s, decided %s ago", title, sc.age(since))
		}
		sc.line("  %s", title)
		sc.detail("Pods:", sc.names(subjects[s]))
		sc.detail(label, s.why)
		if differs[s] {
			sc.detail("Remedy:", "for each node, as for "+first[s].Node+": "+first[s].Remedy)
		} else {
			sc.detail("Remedy:", first[s].Remedy)
		}
	}
	sc.showOmitted(2, len(states))
}

// downtime runs from the failure until the successor was Ready, which is far longer than the move itself.
func downtime(m status.PastMove) string {
	if m.Failed.IsZero() || m.Recovered.Before(m.Failed) {
		return "unknown"
	}
	return m.Recovered.Sub(m.Failed).Round(time.Second).String()
}

func (sc screen) showPastMoves(moves []status.PastMove) {
	if len(moves) == 0 {
		return
	}
	slices.SortStableFunc(moves, func(a, b status.PastMove) int { return b.Ended.Compare(a.Ended) })
	if sc.about.pod != "" {
		sc.showTimeline(moves[0])
		return
	}
	sc.heading("Recent moves")
	sc.line("  ENDED (UTC)\tAGO\tPODS\tFAILURE\tLEFT\tBY\tDOWN FOR")
	for _, m := range firstRows(sc, moves) {
		sc.line("  %s\t%s\t%s\t%s\t%s\t%s\t%s", m.Ended.UTC().Format("Jan 02 15:04"), sc.age(m.Ended),
			cmp.Or(sc.firstNames(m.Pods, 1), "claim "+sc.firstNames(m.Claims, 1)), cmp.Or(failures[m.Failure], string(m.Failure)),
			m.From, cmp.Or(ways[m.Way], string(m.Way)), downtime(m))
	}
	sc.showOmitted(2, len(moves))
}

// showTimeline leaves out the steps whose time is not known.
func (sc screen) showTimeline(m status.PastMove) {
	type step struct {
		name string
		at   time.Time
	}
	first := "Last heartbeat"
	if m.Failure == status.LostPath {
		first = "First sign"
	}
	steps := slices.DeleteFunc([]step{
		{first, m.Failed}, {"Confirmed", cmp.Or(m.Confirmed, m.Began)}, {"Fenced", m.Fenced},
		{"Recreated", m.Recreated}, {"Attached", m.Attached}, {"Ready", m.Recovered},
	}, func(s step) bool { return s.at.IsZero() })
	// Kubernetes keeps whole seconds, and a Deployment creates a successor before the fence.
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.at.Unix(), b.at.Unix()) })
	sc.heading(fmt.Sprintf("Last move: %s ago, off %s (%s, %s)", sc.age(m.Ended), m.From, cmp.Or(failures[m.Failure], string(m.Failure)), cmp.Or(ways[m.Way], string(m.Way))))
	for _, s := range steps {
		elapsed := time.Duration(s.at.Unix()-steps[0].at.Unix()) * time.Second
		sc.line("  %s\t%s\t+%s", s.name, s.at.UTC().Format("Jan 02 15:04:05 UTC"), elapsed)
	}
}
