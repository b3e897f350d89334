package statuscmd

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// joinOutages returns one outage for each pod, the oldest first.
func joinOutages(reports []status.Report) (down []status.Outage) {
	index := map[string]int{}
	for _, r := range reports {
		for _, o := range r.Instance.Outages {
			pod := o.Namespace + "/" + o.Name
			i, seen := index[pod]
			switch {
			case !seen:
				index[pod], down = len(down), append(down, o)
			case relevance(o) > relevance(down[i]):
				down[i] = o
			}
		}
	}
	slices.SortFunc(down, func(a, b status.Outage) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return down
}

// relevance prefers the installation that acts on a pod: the remedy of one that refuses is not needed then.
func relevance(o status.Outage) int {
	switch {
	case o.Reason == string(move.NoAnswer):
		return -2
	case o.Step == status.Detecting, o.Step == status.Observed:
		return -1
	case lacksFence(o.Reason):
		return 0
	case o.Step == status.Refused:
		return 1
	case o.LastError != "":
		return 5
	case o.Blocked:
		return 4
	case o.Step == status.Waiting:
		return 2
	}
	return 3
}
