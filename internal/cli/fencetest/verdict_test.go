package fencetest

import (
	"context"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch/testpod"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// passing has write 20 in flight at the acknowledgement.
func passing() evidence {
	return evidence{
		before: testpod.Report{Begun: 10, Succeeded: 10}, atAck: &testpod.Report{Begun: 20, Succeeded: 19},
		last: testpod.Report{Begun: 70, Succeeded: 19, Failed: 70}, arrived: new(int64(19)),
	}
}

func TestVerdict(t *testing.T) {
	const passed, failed, inconclusive = classfence.Passed, classfence.Failed, classfence.Unproven
	for name, c := range map[string]struct {
		change func(*evidence)
		want   classfence.Outcome
	}{
		"all later writes are refused":        {func(*evidence) {}, passed},
		"the write in flight succeeds":        {func(e *evidence) { e.last.Succeeded, *e.arrived = 20, 20 }, passed},
		"the write in flight only arrives":    {func(e *evidence) { *e.arrived = 20 }, passed},
		"a refused write arrives":             {func(e *evidence) { *e.arrived = 21 }, failed},
		"a later write succeeds, and is lost": {func(e *evidence) { e.last.Succeeded = 21 }, failed},
		"a later write succeeds, on one node": {func(e *evidence) { e.last.Succeeded, e.arrived = 70, nil }, failed},
		"no acknowledgement":                  {func(e *evidence) { e.atAck, e.last.Succeeded = nil, 70 }, inconclusive},
		"writes failed before the fence":      {func(e *evidence) { e.before.Failed = 3 }, inconclusive},
		"the only write hangs, and arrives":   {func(e *evidence) { e.last, e.hangs, *e.arrived = *e.atAck, true, 20 }, inconclusive},
		"a write hangs":                       {func(e *evidence) { e.last, e.hangs = *e.atAck, true }, passed},
		"a write hangs, and arrives":          {func(e *evidence) { e.last, e.hangs, *e.arrived = testpod.Report{Begun: 21, Succeeded: 20}, true, 21 }, failed},
		"a write hangs, and no node reads":    {func(e *evidence) { e.last, e.hangs, e.arrived = *e.atAck, true, nil }, inconclusive},
		"the writer is lost":                  {func(e *evidence) { e.last = *e.atAck }, inconclusive},
		"no second node":                      {func(e *evidence) { e.arrived = nil }, inconclusive},
		"a synced write is missing":           {func(e *evidence) { *e.arrived = 18 }, inconclusive},
	} {
		e := passing()
		c.change(&e)
		if got, reason := judge(e); got != c.want {
			t.Errorf("%s: %q (%s), want %q", name, got, reason, c.want)
		}
	}
}

func TestReaderFindsWhatTheWriterHasSynced(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		path := filepath.Join(t.TempDir(), "data")
		serve := func(ctx context.Context, in io.Reader, out io.Writer) error {
			return testpod.ServeWrites(ctx, path, in, out)
		}
		writer := newSession(t.Context(), serve)
		wantError(t, w.awaitWrite(t.Context(), writer, scratch.WritesToWork), "")
		writer.close(nil)
		var out strings.Builder
		wantError(t, testpod.PrintArrived(path, &out), "")
		if got, _ := strconv.ParseInt(strings.TrimSpace(out.String()), 10, 64); !scratch.Works(w.seen.last) || got < w.seen.last.Succeeded {
			t.Errorf("read %d after %+v", got, w.seen.last)
		}
		_, err := newSession(t.Context(), serve).ask()
		wantError(t, err, "file exists")
	})
}
