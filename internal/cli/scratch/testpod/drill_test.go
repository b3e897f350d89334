package testpod

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// drillPod is RunDrill, with its log.
type drillPod struct {
	log  *json.Decoder
	stop func()
}

func startDrillPod(t *testing.T, path string) drillPod {
	ctx, cancel := context.WithCancel(t.Context())
	log, out := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = out.CloseWithError(RunDrill(ctx, path, out))
	}()

	stop := func() {
		cancel()
		_ = log.Close()
		<-done
	}
	t.Cleanup(stop)
	return drillPod{json.NewDecoder(log), stop}
}

func (p drillPod) await(t *testing.T, matches func(Line) bool) Line {
	t.Helper()
	for {
		var line Line
		if err := p.log.Decode(&line); err != nil {
			t.Fatal(err)
		}
		if matches(line) {
			return line
		}
	}
}

func hasSyncedThree(line Line) bool { return line.Wrote.Succeeded >= 3 }

func TestSuccessorFindsWhatWasSynced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	first := startDrillPod(t, path)
	last := first.await(t, hasSyncedThree)
	first.stop()

	got := startDrillPod(t, path).await(t, hasSyncedThree)

	if last.Found != nil || got.Found == nil || got.Found.First < last.Wrote.Succeeded || got.Found.Error != "" {
		t.Errorf("after %+v, the successor finds %+v", last, got.Found)
	}
}

func TestSuccessorSeesASecondWriter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	startDrillPod(t, path).await(t, hasSyncedThree)

	startDrillPod(t, path).await(t, func(line Line) bool { return line.Found.Last > line.Found.First })
}

func TestSuccessorReportsADamagedFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, make([]byte, blockSize), 0o600); err != nil {
		t.Fatal(err)
	}

	got := startDrillPod(t, path).await(t, hasSyncedThree)

	if got.Found == nil || !strings.Contains(got.Found.Error, "damaged") {
		t.Errorf("the successor finds %+v", got.Found)
	}
}

func TestVolumeWithAFileOfOthersIsNotWritten(t *testing.T) {
	for name, want := range map[string]string{"orders": "orders", "lost+found": "", ".snapshot": "", "#recycle": ""} {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.Mkdir(filepath.Join(filepath.Dir(path), name), 0o700); err != nil {
			t.Fatal(err)
		}

		got := startDrillPod(t, path).await(t, func(Line) bool { return true })

		if _, err := os.Stat(path); got.Foreign != want || (err == nil) != (want == "") {
			t.Errorf("beside %s, the pod logs %+v; its file: %v", name, got, err)
		}
	}
}
