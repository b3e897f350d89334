package main

import (
	"slices"
	"strings"
	"testing"
)

func TestGuardsAreSelectedByPropertyOrName(t *testing.T) {
	for _, name := range []string{"W4", "W4/", sample, folder + "/" + sample + ".guard"} {
		guards, err := readGuards(".", []string{name})
		hasSample := slices.ContainsFunc(guards, func(g *guard) bool { return g.name == sample })
		hasOthers := slices.ContainsFunc(guards, func(g *guard) bool { return !strings.HasPrefix(g.name, "W4/") })
		if err != nil || !hasSample || hasOthers || (len(guards) == 1) != strings.Contains(name, sample) {
			t.Errorf("%s selects %d guards: %v", name, len(guards), err)
		}
	}
	if _, err := readGuards(".", []string{"W4/typo"}); err == nil {
		t.Error("a missing guard is no error")
	}
}

func TestGuardDependsOnItsPackagesAndItsFile(t *testing.T) {
	g := &guard{name: "W1/x", edits: []edit{{pkg: "./pkg/a"}}, tests: []testName{{pkg: "./test/b"}}}
	for file, want := range map[string]bool{
		"pkg/a/a.go": true, "test/b/b_test.go": true, folder + "/W1/x.guard": true, "pkg/a/sub/a.go": false, folder + "/W1/y.guard": false,
	} {
		if got := g.dependsOn([]string{"README.md", file}); got != want {
			t.Errorf("%s: %t, want %t", file, got, want)
		}
	}
}
