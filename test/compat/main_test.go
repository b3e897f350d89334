//go:build integration

// Package compat tests this version against the last release, whose commit is in the file "released".
// Each must resume the other's interrupted work, and no exported name, flag, chart value, event or
// metric may disappear.
package compat

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

var (
	all     = flag.Bool("all", false, "more volumes, more changes of version")
	records = flag.String("records", "", "write what the last release has stored to this directory, to be kept as fixtures")
)

// last is the release that hack/released.sh has built.
var last = rig.Release{
	Program: filepath.Join("released", "ha-sidecar"),
	Chart:   filepath.Join("bin", "released", "source", rig.Current.Chart),
}

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(rig.RunTests(context.Background(), m, func(context.Context) {}, func(bool) error { return nil }))
}

// root returns the repository's root directory.
func root(t *testing.T) string {
	t.Helper()
	dir, err := rig.Root()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
