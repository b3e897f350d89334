package history

import (
	"cmp"
	"slices"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// MaxOutages is how many outages an installation keeps.
const MaxOutages = 100

// bounded returns at most MaxOutages entries, the oldest first. It keeps the newest of each namespace, then the second
// newest of each, and so on. So a namespace with many outages displaces only its own.
func bounded(all []*status.PastOutage) []status.PastOutage {
	type ranked struct {
		status.PastOutage
		// newer counts the newer entries of the same namespace.
		newer int
	}

	var candidates []ranked
	counts := map[string]int{}
	slices.SortFunc(all, func(a, b *status.PastOutage) int { return compare(*b, *a) })
	for _, e := range all {
		candidates = append(candidates, ranked{*e, counts[e.Namespace]})
		counts[e.Namespace]++
	}
	slices.SortFunc(candidates, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.newer, b.newer), compare(b.PastOutage, a.PastOutage))
	})

	var kept []status.PastOutage
	for _, c := range candidates[:min(len(candidates), MaxOutages)] {
		kept = append(kept, c.PastOutage)
	}
	slices.SortFunc(kept, compare)
	return kept
}

// compare orders outages by their start. The names decide between those of one second, so that all leaders keep the same.
func compare(a, b status.PastOutage) int {
	return cmp.Or(
		a.Failed.Compare(b.Failed), cmp.Compare(a.Namespace, b.Namespace), slices.Compare(a.Claims, b.Claims),
		cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.From, b.From),
	)
}
