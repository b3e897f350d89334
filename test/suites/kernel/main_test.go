package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBadOptionsFailBeforeTheBoot(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "usr/lib/modules", "6.12.1-amd64"), 0o755); err != nil {
		t.Fatal(err)
	}
	for want, o := range map[string]options{
		"must be a regular expression": {root: root, kernels: "6.12", cases: "("},
		"no case matches":              {root: root, kernels: "6.12", cases: "floppy"},
		`there is no kernel "6.1"`:     {root: root, kernels: "6.12,6.1"},
		"hack/kernels.sh unpacks":      {root: t.TempDir(), kernels: "6.12"},
	} {
		if err := run(t.Context(), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v fails with %v, want %q", o, err, want)
		}
	}
}

func TestEachCaseHasOneRowInTheDocs(t *testing.T) {
	page, err := os.ReadFile("../../../docs/development/kernels.md")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, c := range allCases() {
		if seen[c.name] || strings.Count(string(page), "\n| "+c.name+" | "+describeFault(c)+" |") != 1 {
			t.Errorf("case %s needs a name of its own, and one row with its fault in docs/development/kernels.md", c.name)
		}
		seen[c.name] = true
	}
}
