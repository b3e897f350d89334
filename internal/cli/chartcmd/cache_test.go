package chartcmd

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
)

// newHome gives the test its own cache and temporary directory. It returns a function that lists the charts in both.
func newHome(t *testing.T) (charts func() []string) {
	t.Helper()
	home := t.TempDir()
	for _, name := range []string{"HOME", "XDG_CACHE_HOME", "LocalAppData", "TMPDIR"} {
		t.Setenv(name, home)
	}
	cache, err := os.UserCacheDir()
	must(t, err)

	return func() []string {
		cached, cachedErr := filepath.Glob(filepath.Join(cache, "ha-sidecar", "*"))
		temporary, temporaryErr := filepath.Glob(filepath.Join(home, "ha-sidecar-*"))
		must(t, errors.Join(cachedErr, temporaryErr))
		return slices.Concat(cached, temporary)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cacheChart caches a chart of one file, and checks that the directory has exactly that file.
func cacheChart(t *testing.T, content string) string {
	t.Helper()
	dir, err := writeToCache(func(dir string) error { return os.WriteFile(filepath.Join(dir, "Chart.yaml"), []byte(content), 0o600) })

	files, listErr := os.ReadDir(dir)
	got, readErr := os.ReadFile(filepath.Join(dir, "Chart.yaml"))
	if err := errors.Join(err, listErr, readErr); err != nil || len(files) != 1 || string(got) != content {
		t.Errorf("%s has %v with %q, want %q: %v", dir, files, got, content, err)
	}
	return dir
}

func TestRepeatedCallsLeaveOneDirectory(t *testing.T) {
	charts := newHome(t)

	var calls sync.WaitGroup
	for range 8 {
		calls.Go(func() { cacheChart(t, "v1") })
	}
	calls.Wait()

	if dir := cacheChart(t, "v1"); !slices.Equal(charts(), []string{dir}) {
		t.Errorf("the directories are %v, want only %s", charts(), dir)
	}
}

func TestAnotherChartLeavesTheFirstInPlace(t *testing.T) {
	charts := newHome(t)
	if first, second := cacheChart(t, "v1"), cacheChart(t, "v2"); first == second || len(charts()) != 2 {
		t.Errorf("the directories are %v", charts())
	}
}

func TestEditOfTheDirectoryDoesNotReachTheNextUpgrade(t *testing.T) {
	newHome(t)
	dir := cacheChart(t, "v1")

	for _, name := range []string{"Chart.yaml", "added.yaml"} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte("edited"), 0o600))
		cacheChart(t, "v1")
	}

	must(t, os.Remove(filepath.Join(dir, "Chart.yaml")))
	cacheChart(t, "v1")
}

func TestChartThatCannotBeWrittenLeavesNothing(t *testing.T) {
	charts := newHome(t)
	if _, err := writeToCache(func(string) error { return errors.New("disk full") }); err == nil || len(charts()) > 0 {
		t.Errorf("the directories are %v: %v", charts(), err)
	}
}

func TestUserWithoutACacheGetsATemporaryDirectory(t *testing.T) {
	newHome(t)
	for _, home := range []string{"", os.DevNull} {
		t.Setenv("HOME", home)
		t.Setenv("XDG_CACHE_HOME", home)

		if first, second := cacheChart(t, "v1"), cacheChart(t, "v1"); first == second || filepath.Dir(first) != os.TempDir() {
			t.Errorf("with the home %q, the directories are %s and %s", home, first, second)
		}
	}
}
