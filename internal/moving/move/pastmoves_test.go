package move

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestPodWithTwoVolumesHasOnePastMove(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	record := func(claim, from string, began, ended int64, pods ...string) status.PastMove {
		return status.PastMove{Claims: []string{claim}, From: from, Pods: pods, Began: at(began), Ended: at(ended), Attached: at(ended + 1)}
	}
	describe := func(m status.PastMove) string { return fmt.Sprint(m.Claims, m.Began.Unix(), m.Attached.Unix()) }

	for name, c := range map[string]struct {
		first, second status.PastMove
		want          []string
	}{
		"one move":           {record("a", "n1", 10, 20, "db"), record("b", "n1", 10, 22, "db"), []string{"[a b] 10 23"}},
		"two installations":  {record("a", "n1", 12, 30, "db"), record("b", "n1", 10, 20, "db"), []string{"[a b] 10 31"}},
		"unknown pods":       {record("a", "n1", 10, 20), record("b", "n1", 10, 20), []string{"[a b] 10 21"}},
		"other unknown pods": {record("a", "n1", 10, 20), record("b", "n1", 12, 22), []string{"[b] 12 23", "[a] 10 21"}},
		"a later move":       {record("a", "n1", 10, 20, "db"), record("b", "n1", 40, 50, "db"), []string{"[b] 40 51", "[a] 10 21"}},
		"another pod":        {record("a", "n1", 10, 20, "db"), record("b", "n1", 10, 20, "web"), []string{"[a] 10 21", "[b] 10 21"}},
		"another node":       {record("a", "n1", 10, 20), record("b", "n2", 10, 20), []string{"[a] 10 21", "[b] 10 21"}},
	} {
		var got []string
		for _, m := range JoinPastMoves([]status.PastMove{c.first, c.second}) {
			got = append(got, describe(m))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
