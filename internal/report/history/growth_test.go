package history

import (
	"fmt"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// BenchmarkGrowth merges a mass failure into a full history. Half of its pods have moved, and the others are down.
func BenchmarkGrowth(b *testing.B) {
	for _, failure := range []struct {
		name string
		// pod returns the namespace, the claim and the node of a pod.
		pod func(i int) (namespace, claim, node string)
	}{
		{"each pod has a claim", func(i int) (string, string, string) { return "shop", fmt.Sprint("data-", i), fmt.Sprint("n", i/30) }},
		{"each pod has a namespace", func(i int) (string, string, string) { return fmt.Sprint("team-", i), "data", fmt.Sprint("n", i/30) }},
		{"one share on each node", func(i int) (string, string, string) { return "shop", "share", fmt.Sprint("n", i) }},
	} {
		growth.Compare(b, failure.name, 500, func(pods int) func() {
			now := time.Now()
			seen := Observation{Now: now, ReadySince: func(string, []string) time.Time { return time.Time{} }}
			for i := range pods {
				namespace, claim, node := failure.pod(i)
				m := aMove(namespace, fmt.Sprint("db-", i), now.Add(-time.Duration(60+i%40)*time.Second))
				m.From, m.Claims = node, []string{namespace + "/" + claim}

				if i%2 == 0 {
					seen.Moves = append(seen.Moves, m)
					continue
				}
				seen.Down = append(seen.Down, status.Outage{
					Namespace: namespace, Name: fmt.Sprint("db-", i), Claims: []string{claim}, Node: node, Failure: m.Failure, Since: m.Failed, Step: status.Fencing,
				})
			}

			stored := merge(nil, seen)
			return func() {
				if got := len(merge(stored, seen)); got != MaxOutages {
					b.Fatalf("%d outages are kept", got)
				}
			}
		})
	}
}
