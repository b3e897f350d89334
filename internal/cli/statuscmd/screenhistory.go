package statuscmd

import (
	"cmp"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func (sc screen) showHistory(h status.History) {
	switch {
	case len(h.Outages) > 0:
		sc.showPastOutages(h.Outages)
	case h.Elsewhere > 0:
		sc.line("No such outage is recorded in namespace %s.", sc.about.namespace)
	default:
		sc.line("No such outage is recorded. ha-sidecar records them in the mode enforce.")
	}

	if h.Elsewhere > 0 {
		sc.line("In other namespaces (add -A): %s.", Count(h.Elsewhere, "outage"))
	}
}

func (sc screen) showPastOutages(outages []status.PastOutage) {
	heading := "FAILED (UTC)\tPOD\tFAILURE\tFROM\tTO\tDOWN\tMOVED BY"
	if sc.wide {
		heading += "\tCONFIRMED\tFENCED\tENDED\tCLAIMS\tBLOCKED BY"
	}
	sc.line("%s", markup(heading))

	for _, past := range outages {
		row := markupf("%s\t%s\t%s\t%s\t%s\t%s\t%s", sc.formatStart(past), sc.nameOf(past), cmp.Or(failures[past.Failure], string(past.Failure)),
			cmp.Or(past.From, "-"), cmp.Or(past.To, "-"), sc.formatDowntime(past), formatWay(past))
		if sc.wide {
			row += markupf("\t%s\t%s\t%s\t%s\t%s", sinceFailure(past, past.Confirmed), sinceFailure(past, past.Fenced), sinceFailure(past, past.Ended),
				cmp.Or(strings.Join(past.Claims, ","), "-"), cmp.Or(move.Join(": ", past.Reason, past.Message), "-"))
		}
		sc.line("%s", row)
	}
}

func (sc screen) formatStart(past status.PastOutage) string {
	if sc.wide {
		return past.Failed.UTC().Format(time.DateTime)
	}
	return past.Failed.UTC().Format("Jan 02 15:04")
}

// nameOf leaves out the namespace if the screen is about one.
func (sc screen) nameOf(past status.PastOutage) string {
	name := cmp.Or(past.Pod, "pvc/"+strings.Join(past.Claims, ","))
	if sc.about.namespace != "" {
		return name
	}
	return past.Namespace + "/" + name
}

// formatDowntime marks an outage that has no end yet.
func (sc screen) formatDowntime(past status.PastOutage) string {
	if past.Ended.IsZero() {
		return sc.age(past.Failed) + " so far"
	}
	return duration.HumanDuration(max(past.Ended.Sub(past.Failed), 0))
}

// formatWay says how a pod was moved. A wide screen also says what has kept it.
func formatWay(past status.PastOutage) string {
	return cmp.Or(ways[past.Way], string(past.Way), "not moved")
}

func sinceFailure(past status.PastOutage, at time.Time) string {
	if at.IsZero() {
		return "-"
	}
	return "+" + at.Sub(past.Failed).String()
}
