package drill

import (
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestRequestToCutOffersOnlyWhatIsSafeForAllPods(t *testing.T) {
	moved, blocked := status.Outcome{Result: status.Moves, Way: status.Fence}, status.Outcome{Result: status.Blocked}
	for name, c := range map[string]struct {
		hang, cord    status.Outcome
		says, omitted string
	}{
		"it moves":              {moved, moved, "Also moved: shop/db-0", "Not protected"},
		"it stays":              {blocked, blocked, "until the machine is back: shop/db-0", "Also moved"},
		"it needs its BMC":      {moved, blocked, "- unplug its network", "power cord"},
		"it would run twice":    {status.Outcome{Result: status.Blocked, SecondWriter: true}, blocked, "shop/db-0 could then get a second writer", "- unplug its network"},
		"its fence is untested": {status.Outcome{Result: status.Moves, Unproven: true}, moved, "Run fence test first", "Not protected"},
	} {
		var out strings.Builder
		d := &drill{}
		d.Out = &out

		d.askForCut([]status.Pod{{DeadNode: moved, PowerLoss: moved}, {Namespace: "shop", Name: "db-0", DeadNode: c.hang, PowerLoss: c.cord}})

		if !strings.Contains(out.String(), c.says) || strings.Contains(out.String(), c.omitted) {
			t.Errorf("beside a pod of which holds that %s:\n%s", name, &out)
		}
	}
}
