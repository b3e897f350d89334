package cnpg

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
)

func TestAnOutageIsTheLongestGapUntilAnotherPodCommits(t *testing.T) {
	commit := func(pod types.UID, second int64) postgres.Commit {
		return postgres.Commit{Pod: pod, Acknowledged: time.Unix(second, 0)}
	}
	old, began, now := &v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "old"}}, time.Unix(100, 0), time.Unix(300, 0)
	for name, c := range map[string]struct {
		commits []postgres.Commit
		seconds float64
		over    bool
	}{
		"from the last commit before the fault": {[]postgres.Commit{commit("old", 99), commit("new", 150)}, 51, true},
		"the old pod goes on for a while":       {[]postgres.Commit{commit("old", 99), commit("old", 105), commit("new", 120)}, 15, true},
		"earlier and later gaps do not count":   {[]postgres.Commit{commit("older", 1), commit("old", 99), commit("new", 110), commit("new", 290)}, 11, true},
		"no other pod commits":                  {[]postgres.Commit{commit("old", 99), commit("old", 140)}, 160, false},
	} {
		if got := measure(c.commits, old, began, now); got.Down.Seconds() != c.seconds || got.Over != c.over {
			t.Errorf("%s: got %v, want %v s, over: %v", name, got, c.seconds, c.over)
		}
	}
}
