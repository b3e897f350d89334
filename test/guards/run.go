package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// testTimeout ends a test that hangs. It is far longer than any one takes on a busy machine.
const testTimeout = 10 * time.Minute

// runner removes guards and runs their tests concurrently. It leaves the working tree unchanged: the
// compiler reads an overlay, and tests run in their own directory because some write failure files.
type runner struct {
	root, temp string
	workers    int  // how many tests at once
	race       bool // with the race detector
	out, log   io.Writer
}

// result describes how a guard's removal went unnoticed, if it did.
type result struct {
	survived string
	log      []byte
}

// run removes each guard, and reports whether its tests noticed every time. files has the switches of all
// guards that are not standalone.
func (r *runner) run(ctx context.Context, cuts []cut, files []*file) (ok bool, err error) {
	if err := overlay(r.temp, files); err != nil {
		return false, err
	}
	if err := r.checkTestsPass(ctx, cuts); err != nil {
		return false, err
	}
	caught := 0
	inOrder(r.workers, cuts, func(c cut) result {
		return r.testWithout(ctx, c)
	}, func(c cut, res result) {
		if ctx.Err() != nil {
			return
		}
		if res.survived != "" {
			_, _ = fmt.Fprintf(r.out, "SURVIVED  %-32s %s (%s)\n", c.name, c.what, res.survived)
			r.show(res.log)
			return
		}
		caught++
		tests := make([]string, len(c.tests))
		for i, t := range c.tests {
			tests[i] = t.pkg + " " + t.name
		}
		_, _ = fmt.Fprintf(r.out, "caught    %-32s %s (%s)\n", c.name, c.what, strings.Join(tests, ", "))
	})
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	_, _ = fmt.Fprintf(r.out, "%d guards: %d caught, %d survived\n", len(cuts), caught, len(cuts)-caught)
	return caught == len(cuts), nil
}

// inOrder calls do for all items concurrently, and passes the results to then in order.
func inOrder[T, R any](parallel int, items []T, do func(T) R, then func(T, R)) {
	results := make([]chan R, len(items))
	for i := range results {
		results[i] = make(chan R, 1)
	}
	next := make(chan int)
	var workers sync.WaitGroup
	for range parallel {
		workers.Go(func() {
			for i := range next {
				results[i] <- do(items[i])
			}
		})
	}
	workers.Go(func() {
		defer close(next)
		for i := range items {
			next <- i
		}
	})
	for i, item := range items {
		then(item, <-results[i])
	}
	workers.Wait()
}

// checkTestsPass runs each test with all guards in place, and alone, as it runs later. Otherwise a test that fails for
// another reason would seem to cover its guard.
func (r *runner) checkTestsPass(ctx context.Context, cuts []cut) error {
	var tests []testName
	var pkgs []string
	for _, c := range cuts {
		if c.err != nil {
			continue
		}
		for _, t := range c.tests {
			if !slices.Contains(pkgs, t.pkg) {
				pkgs = append(pkgs, t.pkg)
			}
			if !slices.Contains(tests, t) {
				tests = append(tests, t)
			}
		}
	}
	if log, err := r.build(ctx, r.temp, pkgs...); err != nil {
		r.show(log)
		return fmt.Errorf("compiling the tests: %w", err)
	}
	var problems []error
	inOrder(r.workers, tests, func(t testName) result {
		return r.passes(ctx, t)
	}, func(t testName, res result) {
		if res.survived != "" {
			problems = append(problems, fmt.Errorf("%s: %s", t.pkg, res.survived))
			r.show(res.log)
		}
	})
	return errors.Join(problems...)
}

func (r *runner) passes(ctx context.Context, t testName) result {
	log, err := r.test(ctx, r.temp, t, "")
	if err != nil {
		return result{t.name + " fails although no guard is out", log}
	}
	if !ended(log, "PASS", t.name) {
		return result{t.name + " is skipped", nil}
	}
	return result{}
}

// testWithout runs a guard's tests without the guard, and expects them to fail.
func (r *runner) testWithout(ctx context.Context, c cut) result {
	if c.err != nil {
		return result{survived: c.err.Error()}
	}
	dir := r.temp
	if c.standalone {
		dir = filepath.Join(r.temp, c.name)
		defer func() { _ = os.RemoveAll(dir) }()
		if err := overlay(dir, c.files); err != nil {
			return result{survived: err.Error()}
		}
	}
	for i, t := range c.tests {
		if c.standalone && (i == 0 || t.pkg != c.tests[i-1].pkg) {
			if log, err := r.build(ctx, dir, t.pkg); err != nil {
				return result{"does not compile", log}
			}
		}
		log, err := r.test(ctx, dir, t, c.name)
		if how := survived(t.name, c.crash, log, err); how != "" {
			return result{how, log}
		}
	}
	return result{}
}

// survived describes how a test overlooked the removal, or returns "" if the test failed as expected.
func survived(test string, crash bool, log []byte, err error) string {
	panicked := panics.Match(log)
	switch {
	case err == nil:
		return test + " passes without it"
	case bytes.Contains(log, []byte("\npanic: test timed out")):
		return test + " hangs without it"
	case crash && !panicked:
		return test + " does not crash without it"
	case !crash && (panicked || !ended(log, "FAIL", test)):
		return test + " ends without a failed assertion"
	default:
		return ""
	}
}

var panics = regexp.MustCompile(`(?m)^panic: `)

// ended reports whether the log shows this outcome for the test.
func ended(log []byte, how, test string) bool {
	return bytes.Contains(append([]byte("\n"), log...), []byte("\n--- "+how+": "+test+" "))
}

// overlay writes the modified files and the compiler's overlay map to a new directory.
func overlay(dir string, changed []*file) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	replace := map[string]string{}
	for i, f := range changed {
		path := filepath.Join(dir, fmt.Sprintf("%d.go", i))
		if err := os.WriteFile(path, f.code, 0o600); err != nil {
			return err
		}
		replace[f.path] = path
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "overlay.json"), text, 0o600)
}

// build compiles the tests with the directory's overlay. Binaries are named after the last path element,
// so only packages of one module that differ in it share a command.
func (r *runner) build(ctx context.Context, dir string, pkgs ...string) (log []byte, err error) {
	for len(pkgs) > 0 {
		var now, later []string
		module := moduleOf(r.root, pkgs[0])
		for _, pkg := range pkgs {
			if moduleOf(r.root, pkg) != module || slices.ContainsFunc(now, func(o string) bool { return filepath.Base(o) == filepath.Base(pkg) }) {
				later = append(later, pkg)
			} else {
				now = append(now, pkg)
			}
		}
		args := []string{"test", "-tags=integration", "-vet=off", "-ldflags=-s -w", "-overlay", filepath.Join(dir, "overlay.json"), "-c", "-o", dir + "/"}
		env := os.Environ()
		if module != r.root {
			env = append(env, "CGO_ENABLED=0") // a second build of the agents' libraries would take minutes
		} else if r.race {
			args = append(args, "-race")
		}
		cmd := exec.CommandContext(ctx, goCommand(), append(args, foldersOf(r.root, now)...)...)
		cmd.Dir, cmd.Env = module, env
		if log, err = cmd.CombinedOutput(); err != nil {
			return log, err
		}
		for _, pkg := range now {
			if err := os.Rename(filepath.Join(dir, filepath.Base(pkg)+".test"), binary(dir, pkg)); err != nil {
				return log, err
			}
		}
		pkgs = later
	}
	return log, nil
}

func binary(dir, pkg string) string {
	return filepath.Join(dir, "tests of "+strings.ReplaceAll(filepath.Clean(pkg), "/", "-"))
}

// test runs a compiled test without this guard, beside a copy of the package's testdata.
func (r *runner) test(ctx context.Context, dir string, t testName, out string) (log []byte, err error) {
	scratch, err := os.MkdirTemp(dir, "run")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(scratch) }()
	cwd, err := r.layOut(scratch, t.pkg)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, binary(dir, t.pkg), "-test.v", "-test.count=1", "-test.timeout="+testTimeout.String(), "-test.run=^"+t.name+"$")
	cmd.Dir, cmd.Env = cwd, append(os.Environ(), outVariable+"="+out)
	return cmd.CombinedOutput()
}

// layOut creates the folder in which a package's tests run, with a copy of its testdata. The chart and the docs have
// the same relative paths as in the repository, because some tests read them.
func (r *runner) layOut(scratch, pkg string) (cwd string, _ error) {
	cwd = filepath.Join(scratch, pkg)
	if err := os.MkdirAll(cwd, 0o700); err != nil {
		return "", err
	}
	for _, name := range []string{"deploy", "docs"} {
		if err := os.Symlink(filepath.Join(r.root, name), filepath.Join(scratch, name)); err != nil {
			return "", err
		}
	}
	err := os.CopyFS(filepath.Join(cwd, "testdata"), os.DirFS(filepath.Join(r.root, pkg, "testdata")))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return cwd, nil
}

var failureLine = regexp.MustCompile(`^ *(--- FAIL|[a-z0-9_]+_test\.go:|panic:)`)

// show prints the first failures and the end of a log.
func (r *runner) show(log []byte) {
	if len(log) == 0 {
		return
	}
	lines := strings.Split(strings.TrimRight(string(log), "\n"), "\n")
	failures := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return !failureLine.MatchString(line) })
	for _, line := range slices.Concat(failures[:min(15, len(failures))], lines[max(0, len(lines)-10):]) {
		_, _ = fmt.Fprintf(r.log, "    %s\n", line)
	}
}
