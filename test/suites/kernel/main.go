// Command kernel tests the node monitor on Debian's kernels, with real storage that fails. It boots a QEMU
// guest that has no disk and no network device, and is itself that guest's init.
//
// cases.go is the table. On the host, qemu.go runs the guest, verdict.go judges
// what it observed, and table.go prints that. In the guest, guest.go starts the daemons and trial.go runs
// each case, with the steps in the other files.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/qemu"
)

type options struct {
	root, program, out, kernels, cases string
	timeout                            time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.root, "root", "bin/kernels", "directory that hack/kernels.sh has filled")
	flag.StringVar(&o.program, "program", "bin/ha-sidecar", "ha-sidecar, built without cgo")
	flag.StringVar(&o.out, "out", "bench-out/kernel", "directory of the results")
	flag.StringVar(&o.kernels, "kernels", "6.1,6.12", "kernels to boot, one after the other")
	flag.StringVar(&o.cases, "cases", "", "regular expression for the names of the cases to run; empty: all")
	flag.DurationVar(&o.timeout, "timeout", time.Hour, "how long one guest may run")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	var err error
	switch os.Args[0] {
	case qemu.InitPath:
		err = runGuest(ctx)
	case writerName:
		err = runWriter(flag.Arg(0))
	default:
		err = run(ctx, o)
	}
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "kernel: %v\n", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	cases, err := selectCases(o.cases)
	if err != nil {
		return err
	}
	var releases []string
	for version := range strings.SplitSeq(o.kernels, ",") {
		release, err := qemu.FindRelease(o.root, version)
		if err != nil {
			return err
		}
		releases = append(releases, release)
	}
	var errs []error
	for _, release := range releases {
		errs = append(errs, testKernel(ctx, o, release, cases))
	}
	return errors.Join(errs...)
}

func selectCases(pattern string) ([]testCase, error) {
	filter, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("--cases (CASES) must be a regular expression: %w", err)
	}
	cases := slices.DeleteFunc(allCases(), func(c testCase) bool { return !filter.MatchString(c.name) })
	if len(cases) == 0 {
		return nil, fmt.Errorf("no case matches %q: docs/development/kernels.md has their names", pattern)
	}
	return cases, nil
}

// testKernel runs the cases on one kernel, and prints and saves their table.
func testKernel(ctx context.Context, o options, release string, cases []testCase) error {
	out := filepath.Join(o.out, release)
	if err := os.MkdirAll(out, 0o755); err != nil {
		return fmt.Errorf("making the directory of the results: %w", err)
	}
	fmt.Printf("Running %d cases on Linux %s; its console is %s\n", len(cases), release, filepath.Join(out, consoleFile))
	began := time.Now()
	observed, err := bootGuest(ctx, o, release, out)
	if err != nil {
		return fmt.Errorf("running Linux %s: %w", release, err)
	}
	table, failed := renderTable(cases, observed)
	text := fmt.Sprintf("# Linux %s\n\nThe guest ran for %s. Times in the table are seconds after the fault, by the guest's clock.\n\n%s\n",
		release, time.Since(began).Round(time.Second), table)
	fmt.Print("\n" + text)
	if err := os.WriteFile(filepath.Join(out, "table.md"), []byte(text), 0o644); err != nil {
		return fmt.Errorf("saving the table: %w", err)
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed on Linux %s: %s; see %s", release, strings.Join(failed, ", "), out)
	}
	return nil
}
