package survey

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestPagingPodsNameOnlyTheNamespacesWithTheOldestOutages(t *testing.T) {
	for name, apart := range map[string]time.Duration{"one after another": -time.Second, "all at once": 0} {
		t.Run(name, func(t *testing.T) {
			const namespaces, unnamed = 25, 5
			now := time.Now()
			outages := []status.Outage{
				{Namespace: "does-not-page", Reason: "CannotStart", Blocked: true, Since: now.Add(-time.Hour)},
				{Namespace: "ns-10", Reason: "PowerOff", Pages: true, Since: now.Add(time.Hour)},
			}
			wanted := map[[2]string]int{{"ns-10", "PowerOff"}: 1, {"_other", "NoFence"}: 2 * unnamed}
			for i := range namespaces {
				o := status.Outage{Namespace: fmt.Sprintf("ns-%02d", i), Reason: "NoFence", Pages: true, Since: now.Add(time.Duration(i) * apart)}
				outages = append(outages, o, o)
				named := i >= unnamed
				if apart == 0 {
					named = i < namespaces-unnamed
				}
				if named {
					wanted[[2]string{o.Namespace, o.Reason}] = 2
				}
			}
			for range 2 {
				if diff := cmp.Diff(wanted, countPaging(outages)); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
				slices.Reverse(outages)
			}
		})
	}
}

func TestOneNamespaceCannotCrowdOutTheTimedPodsOfAnother(t *testing.T) {
	now := time.Now()
	timed := []outage.Timed{{Namespace: "shop", Workload: "db", Since: now}}
	for i := range 5 * maxTimedWorkloads {
		timed = append(timed, outage.Timed{Namespace: "flood", Workload: fmt.Sprint(i), Since: now.Add(-time.Duration(i) * time.Second)})
	}

	got := countTimed(timed)
	oldest := [2]string{"flood", fmt.Sprint(5*maxTimedWorkloads - 1)}
	if len(got) != maxTimedWorkloads+1 || got[[2]string{"shop", "db"}] != 1 || got[oldest] != 1 {
		t.Errorf("the series are %v", got)
	}
}
