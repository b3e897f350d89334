package plan_test

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

// TestTranscripts runs the transcripts in testdata: a cluster in lines of text, and
// what is decided about it. "go test -rewrite" writes them anew.
//
//	cluster   adds to the cluster, or replaces what has the same name
//	decide    lets time pass (after=10s) and decides
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", runTranscript)
}

func runTranscript(t *testing.T, path string) {
	w := plantest.New()
	datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
		switch d.Cmd {
		case "cluster":
			w.Add(strings.Split(d.Input, "\n")...)
			return "ok\n"
		case "decide":
			if d.HasArg("after") {
				var after string
				d.ScanArgs(t, "after", &after)
				pause, err := time.ParseDuration(after)
				if err != nil {
					d.Fatalf(t, "after=%s: %v", after, err)
				}
				w.Now = w.Now.Add(pause)
			}
			return plantest.RenderDecision(w.Decide(), w.Now)
		default:
			d.Fatalf(t, "unknown command %s", d.Cmd)
			return ""
		}
	})
}
