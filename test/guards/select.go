package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// sample is the guard that --sample removes.
const sample = "W4/hold-limit"

// selectGuards reads the guards that the arguments of run.sh name.
func selectGuards(ctx context.Context, args []string) ([]*guard, error) {
	switch {
	case slices.Equal(args, []string{"--sample"}):
		return readGuards(folder, []string{sample})
	case len(args) == 2 && args[0] == "--changed":
		files, err := exec.CommandContext(ctx, "git", "diff", "--name-only", "--end-of-options", args[1], "--").Output() //nolint:gosec // git takes it only as a revision
		if err != nil {
			return nil, fmt.Errorf("listing the files that differ from %s: %w", args[1], err)
		}
		guards, err := readGuards(folder, nil)
		return slices.DeleteFunc(guards, func(g *guard) bool { return !g.dependsOn(strings.Fields(string(files))) }), err
	}
	return readGuards(folder, args)
}

// dependsOn reports whether one of the files is the guard's own, or is in a package that it edits or tests.
func (g *guard) dependsOn(files []string) bool {
	return slices.ContainsFunc(files, func(file string) bool {
		pkg := "./" + path.Dir(file)
		edits := slices.ContainsFunc(g.edits, func(e edit) bool { return e.pkg == pkg })
		tests := slices.ContainsFunc(g.tests, func(t testName) bool { return t.pkg == pkg })
		return edits || tests || file == path.Join(folder, g.name+".guard")
	})
}

// readGuards reads the guards with these names or properties, or all.
func readGuards(dir string, names []string) (guards []*guard, err error) {
	if len(names) == 0 {
		names = []string{"."}
	}
	files := os.DirFS(dir)
	read := func(file string, _ fs.DirEntry, err error) error {
		name, isGuard := strings.CutSuffix(file, ".guard")
		if err != nil || !isGuard {
			return err
		}
		text, err := fs.ReadFile(files, file)
		if err != nil {
			return err
		}
		g, err := parseGuard(name, string(text))
		guards = append(guards, g)
		return err
	}
	for _, name := range names {
		name = strings.TrimSuffix(path.Clean(strings.TrimPrefix(name, folder+"/")), ".guard")
		if _, err := fs.Stat(files, name); err != nil {
			name += ".guard"
		}
		if err := fs.WalkDir(files, name, read); err != nil {
			return nil, fmt.Errorf("reading guard %s: %w", name, err)
		}
	}
	return guards, nil
}
