package drill

import (
	"encoding/json"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

// BenchmarkGrowth judges a drill after each line of its successor's log. A longer drill has more lines.
func BenchmarkGrowth(b *testing.B) {
	growth.Compare(b, "the judge of a drill", 1000, func(lines int) func() {
		var log [][]byte
		for i := range int64(lines) {
			line, err := json.Marshal(testpod.Line{Wrote: testpod.Report{Begun: i, Succeeded: i}, Found: &testpod.Found{First: 52, Last: 52, Reads: i}})
			if err != nil {
				b.Fatal(err)
			}
			log = append(log, line)
		}

		return func() {
			e := evidence{from: "n1", to: "n2", synced: 50, wasCut: true, move: status.PastMove{From: "n1", Failure: status.DeadNode}, knowsMove: true}
			var verdict status.Verdict
			for _, line := range log {
				if err := json.Unmarshal(line, &e.successor); err != nil {
					b.Fatal(err)
				}
				verdict, _ = judge(e, nil)
			}

			if verdict != status.DrillPassed {
				b.Fatalf("the drill has %s", verdict)
			}
		}
	})
}
