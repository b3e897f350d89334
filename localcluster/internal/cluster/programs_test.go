package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestProgramsComeFromTheNamedFolder(t *testing.T) {
	folder := t.TempDir()
	t.Setenv(ProgramsVariable, folder)
	want := filepath.Join(folder, APIServer)
	if err := os.WriteFile(want, nil, 0o700); err != nil {
		t.Fatal(err)
	}
	if got, err := FindProgram(APIServer); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := FindProgram(Scheduler); err == nil || !strings.Contains(err.Error(), "run make build, or set "+ProgramsVariable) {
		t.Errorf("a missing program: got %v", err)
	}
}
