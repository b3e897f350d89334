package statuscmd

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func (sc screen) showMoves(moves []status.Move) {
	sc.showMovesUnder("Volumes that fail now, and whose pods are not moved", slices.DeleteFunc(slices.Clone(moves), func(m status.Move) bool { return m.Step != status.Refused }))
	sc.showMovesUnder("Moves in progress", slices.DeleteFunc(slices.Clone(moves), func(m status.Move) bool { return m.Step == status.Refused }))
}

// showMovesUnder joins the moves that have one step and explanation, as those of a mass failure do.
func (sc screen) showMovesUnder(heading string, moves []status.Move) {
	if len(moves) == 0 {
		return
	}
	type state struct {
		step            status.Step
		reason, message string
	}
	var states []state
	subjects, since := map[state][]string{}, map[state]time.Time{}
	// onlyNode is empty for a state that several nodes share.
	onlyNode := map[state]string{}
	for _, m := range moves {
		key := state{m.Step, m.Reason, m.Message}
		if subjects[key] == nil {
			states, since[key] = append(states, key), m.Since // a report has its oldest move first
			onlyNode[key] = m.Node
		} else if onlyNode[key] != m.Node {
			onlyNode[key] = ""
		}
		subjects[key] = append(subjects[key], cmp.Or(sc.names(m.Pods), "volume "+sc.names(m.Volumes))+" on "+cmp.Or(m.Node, "all nodes"))
	}
	sc.heading(heading)
	for _, s := range firstRows(sc, states) {
		title, label, remedy := sc.paint(yellow, string(s.step)), "Error:", move.Reason(s.reason).Remedy(move.Subject{})
		if s.reason != "" {
			title, label = markupf("%s (%s)", title, s.reason), "Why:"
		}
		if !since[s].IsZero() {
			title = markupf("%s, decided %s ago", title, sc.age(since[s]))
		}
		sc.line("  %s", title)
		sc.detail("Pods:", sc.names(subjects[s]))
		// The message is that of the leader, which may be of another version.
		if before, after, found := strings.Cut(s.message, "; "+remedy); found && remedy != "" {
			sc.detail(label, before+after)
			sc.detail("Remedy:", move.Reason(s.reason).Remedy(move.ByName(onlyNode[s])))
		} else {
			sc.detail(label, strings.ReplaceAll(s.message, move.Subject{}.DeclareOff(), move.ByName(onlyNode[s]).DeclareOff()))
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
	sc.heading("Recent moves")
	sc.line("  ENDED (UTC)\tAGO\tPODS\tFAILURE\tLEFT\tBY\tDOWN FOR")
	for _, m := range firstRows(sc, moves) {
		sc.line("  %s\t%s\t%s\t%s\t%s\t%s\t%s", m.Ended.UTC().Format("Jan 02 15:04"), sc.age(m.Ended),
			cmp.Or(sc.firstNames(m.Pods, 1), "claim "+sc.firstNames(m.Claims, 1)), cmp.Or(failures[m.Failure], string(m.Failure)),
			m.From, cmp.Or(ways[m.Way], string(m.Way)), downtime(m))
	}
	sc.showOmitted(2, len(moves))
}
