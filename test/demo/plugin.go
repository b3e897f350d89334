package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// This file runs kubectl ha-sidecar as a user does, and prints the lines that matter.

// errFenceTest means that the fence has not passed its test, and so would not be used.
var errFenceTest = errors.New("the fence has not passed its test")

// testFence runs the real test on a node without the scene's pods, and prints its verdict.
func (c *workloads) testFence(ctx context.Context) error {
	args := []string{"fence", "test", rig.Class, "--node=" + secondNode, "--yes"}
	fmt.Printf("\n$ kubectl ha-sidecar %s   # its verdict\n", strings.Join(args, " "))

	cmd, err := c.world.PluginCommand(ctx, args...)
	if err != nil {
		return err
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %w\n%s", errFenceTest, err, out)
	}

	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "PASSED") {
			fmt.Print(line)
		}
	}
	return c.world.AwaitInstalled(ctx)
}

// printOutcome follows status --watch until it says where the pod runs, and prints that line.
func (c *workloads) printOutcome(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	cmd, err := c.world.StatusCommand(ctx, "--namespace="+rig.Namespace, "--watch")
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting status --watch: %w", err)
	}

	for lines := bufio.NewScanner(out); lines.Scan(); {
		if outcome, _, found := strings.Cut(lines.Text(), " s."); found && strings.Contains(outcome, " again, after ") {
			fmt.Printf("\n$ kubectl ha-sidecar status --watch   # its outcome\n%s s.\n", outcome)
			stop()
			_ = cmd.Wait() // it runs until it is stopped
			return nil
		}
	}
	return fmt.Errorf("status --watch has ended without an outcome: %w", errors.Join(cmd.Wait(), context.Cause(ctx)))
}
