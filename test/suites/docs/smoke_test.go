package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// go test passes if its pattern matches nothing, so a renamed test would leave its list unnoticed.
func TestSmokeListNamesExistingTests(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	list, err := os.ReadFile(filepath.Join(root, "test", "smoke.txt"))
	rig.Must(t, err)
	onRealNodes, err := os.ReadFile(filepath.Join(root, "test", "suites", "real", "smoke.txt"))
	rig.Must(t, err)
	slow, err := os.ReadFile(filepath.Join(root, "test", "suites", "model", "slow.txt"))
	rig.Must(t, err)
	race, err := os.ReadFile(filepath.Join(root, "test", "suites", "model", "race.txt"))
	rig.Must(t, err)
	rows := regexp.MustCompile(`(?m)^(\.\S+) (.*)$`).FindAllStringSubmatch(string(list)+string(onRealNodes)+string(slow)+string(race), -1)
	if len(rows) == 0 {
		t.Fatal("test/smoke.txt names no test")
	}
	for _, row := range rows {
		files, err := filepath.Glob(filepath.Join(root, row[1], "*_test.go"))
		rig.Must(t, err)
		if !slices.ContainsFunc(files, func(file string) bool {
			source, err := os.ReadFile(file)
			rig.Must(t, err)
			return strings.Contains(string(source), "\nfunc "+row[2]+"(")
		}) {
			t.Errorf("%s has no %s", row[1], row[2])
		}
	}
}
