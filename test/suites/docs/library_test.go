//go:build integration

package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestLibraryPageLeadsToTheModule(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	page, err := os.ReadFile(filepath.Join(docsDir(root), "sidecar", "library.md"))
	rig.Must(t, err)
	edit := regexp.MustCompile(`(?m)^go (mod edit .*)/PATH/TO/THE/CLONE$`).FindSubmatch(page)
	if edit == nil {
		t.Fatal("the page has no command that points go.mod at a clone")
	}

	dir := t.TempDir()
	run := func(args ...string) string {
		cmd := command(t, "go", args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "GOPROXY=off", "GOWORK=off")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("go %q: %v: %s", args, err, out)
		}
		return strings.TrimSpace(string(out))
	}

	run("mod", "init", "example.com/user")
	args := strings.Fields(string(edit[1]))
	args[len(args)-1] += root
	run(args...)

	if got := run("list", "-m", "-f={{.Dir}}", "github.com/ha-sidecar/ha-sidecar"); got != root {
		t.Errorf("the module is in %q, want %q", got, root)
	}
}
