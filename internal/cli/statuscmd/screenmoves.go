package statuscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// showMoves prints moves in the form of outages.
func (sc screen) showMoves(moves []status.Move) {
	if len(moves) == 0 {
		return
	}
	var entries []status.Outage
	for _, m := range moves {
		entries = append(entries, status.Outage{
			Name: cmp.Or(sc.names(m.Pods), "volume "+sc.names(m.Volumes)), Node: cmp.Or(m.Node, "all nodes"),
			Since: m.Since, Step: m.Step, Reason: m.Reason, Message: cmp.Or(m.Why, m.Message), Remedy: m.Remedy,
		})
	}
	sc.heading("Moves in progress or refused")
	sc.showMerged(entries)
}

// downtime runs from the failure until the successor was Ready, which is far longer than the move itself.
func (sc screen) downtime(m status.PastMove) string {
	if m.Unwanted {
		return "no successor wanted"
	}
	if m.Recovered.IsZero() && sc.now.Sub(m.Ended) < measuredWithin {
		return "being measured"
	}
	if m.Failed.IsZero() || m.Recovered.Before(m.Failed) {
		return "unknown"
	}
	return m.Recovered.Sub(m.Failed).Round(time.Second).String()
}

// pastWay says how the pods left. The record of an eviction is the same if a user deleted the pod instead.
func pastWay(m status.PastMove) string {
	if m.Way == status.Eviction {
		return "pod deletion"
	}
	return cmp.Or(ways[m.Way], string(m.Way))
}

func (sc screen) showPastMoves(moves []status.PastMove) {
	if len(moves) == 0 {
		return
	}
	moves = move.JoinPastMoves(moves)
	if sc.about.pod != "" {
		sc.showTimeline(moves[0])
		return
	}
	sc.heading("Recent moves")
	sc.line("  ENDED (UTC)\tAGO\tPODS\tFAILURE\tLEFT\tBY\tDOWN FOR")
	for _, m := range firstRows(sc, moves) {
		sc.line("  %s\t%s\t%s\t%s\t%s\t%s\t%s", m.Ended.UTC().Format("Jan 02 15:04"), sc.age(m.Ended),
			cmp.Or(sc.firstNames(m.Pods, 1), "claim "+sc.firstNames(m.Claims, 1)), cmp.Or(failures[m.Failure], string(m.Failure)),
			m.From, pastWay(m), sc.downtime(m))
	}
	sc.showOmitted(2, len(moves))
}

// PrintTimeline prints the times of a move's steps.
func PrintTimeline(w io.Writer, m status.PastMove) {
	sc := (&options{clock: clock.RealClock{}, color: "never"}).screenFor(w, subject{})
	_, _ = io.WriteString(w, sc.draw(func(sc screen, _ status.Status) { sc.showTimeline(m) }, status.Status{})) // the command's work is done
}

// showTimeline leaves out the steps whose time is not known.
func (sc screen) showTimeline(m status.PastMove) {
	type step struct {
		name string
		at   time.Time
	}
	first, fenced := "Last heartbeat", "Fenced"
	if m.Way == status.MachineOff {
		fenced = "Known to be off"
	}
	if m.Failure == status.LostPath {
		first = "First sign"
	}
	if m.Unwanted {
		m.Recovered = time.Time{}
	}
	steps := slices.DeleteFunc([]step{
		{first, m.Failed}, {"Confirmed", cmp.Or(m.Confirmed, m.Began)}, {fenced, m.Fenced},
		{"Recreated", m.Recreated}, {"Attached", m.Attached}, {string(cmp.Or(m.Before, status.PodReady)), m.Recovered},
	}, func(s step) bool { return s.at.IsZero() })
	// Kubernetes keeps whole seconds, and a Deployment creates a successor before the fence.
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.at.Unix(), b.at.Unix()) })
	nodes := move.Join(" to ", "off "+m.From, m.To)
	sc.heading(fmt.Sprintf("Last move: %s ago, %s (%s, %s)", sc.age(m.Ended), nodes, cmp.Or(failures[m.Failure], string(m.Failure)), pastWay(m)))
	for _, s := range steps {
		elapsed := time.Duration(s.at.Unix()-steps[0].at.Unix()) * time.Second
		sc.line("  %s\t%s\t+%s", s.name, s.at.UTC().Format("Jan 02 15:04:05 UTC"), elapsed)
	}
}
