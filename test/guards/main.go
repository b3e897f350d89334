// Command guards removes the product's safety checks one at a time, and expects the
// named tests to fail each time. Run it with test/guards/run.sh.
//
// Each safety property has a folder, and each file in it is one guard. This is W3/pod-uid.guard, in short:
//
//	guard: a pod is deleted by its UID
//	test: ./pkg/hacontroller TestDeletesPodByUID
//	in: ./pkg/hacontroller HAController.forceDelete
//	- Preconditions: metav1.NewUIDPreconditions(string(pod.UID)),
//
// The lines are:
//
//	guard:   what the code does for safety
//	test:    package and name of a test that fails without it; may be repeated
//	expect:  crash, only where the failure is a panic of the whole process
//	in:      package, and function, Type.method, or package-level name, where
//	         the code is that the next lines replace; may be repeated
//	-        Go code to remove: any run of tokens, as short as possible
//	+        Go code to insert instead; optional
//
// The code is found by its tokens. Its file, its layout, the comments in it and
// the code around it do not matter. The match must be unique: otherwise quote more
// code, or add the number of the match after the function ("in: ./pkg/x f 2").
// Variables and imports that become unused are handled automatically.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"
)

// folder holds the guards, relative to the repository root.
const folder = "test/guards"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ok, err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	if err != nil || !ok {
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) (ok bool, err error) {
	check := len(args) > 0 && args[0] == "--check"
	if check {
		args = args[1:]
	}
	guards, err := selectGuards(ctx, args)
	if err != nil {
		return false, err
	}
	if len(guards) == 0 {
		fmt.Println("no guard is concerned")
		return true, nil
	}
	root, err := os.Getwd()
	if err != nil {
		return false, err
	}
	code, err := load(ctx, root, guards)
	if err != nil {
		return false, err
	}
	cuts := make([]cut, len(guards))
	for i, g := range guards {
		cuts[i] = g.removeGuard(code)
	}
	files, err := together(cuts)
	if err != nil {
		return false, err
	}
	if check {
		return checkMatches(cuts, os.Stdout), nil
	}
	temp, err := os.MkdirTemp("", "guards")
	if err != nil {
		return false, err
	}
	defer func() { _ = os.RemoveAll(temp) }()
	r := runner{root: root, temp: temp, workers: runtime.NumCPU(), race: os.Getenv("CGO_ENABLED") != "0", out: os.Stdout, log: os.Stderr}
	return r.run(ctx, cuts, files)
}

// checkMatches prints the guards that cannot be removed, and reports whether all can.
func checkMatches(cuts []cut, out io.Writer) bool {
	lost := 0
	for _, c := range cuts {
		if c.err != nil {
			_, _ = fmt.Fprintf(out, "guard %s: %v\n", c.name, c.err)
			lost++
		}
	}
	_, _ = fmt.Fprintf(out, "%d guards: %d have their place, %d do not\n", len(cuts), len(cuts)-lost, lost)
	return lost == 0
}
