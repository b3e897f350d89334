package app

import (
	"cmp"
	"context"
	"strings"

	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// fenceNames lists the fences of the process in their order.
func (c *controllers) fenceNames(o *Options) string {
	var names []string
	for _, f := range c.fencesInUse() {
		names = append(names, f.kind.name)
	}
	return cmp.Or(strings.Join(names, ", "), o.fence().name)
}

func (c *controllers) fenceProblems() (problems []status.Problem) {
	if c.classes != nil {
		problems = c.classes.Problems()
	}
	if c.testResults != nil {
		problems = append(problems, c.testResults.Problems()...)
	}
	for _, f := range c.fences {
		if f.problems != nil {
			problems = append(problems, f.problems()...)
		}
	}
	return problems
}

// describeTests adds the tests that the fences still need to a report.
func (c *controllers) describeTests(ctx context.Context, in *status.Instance) {
	if c.testResults != nil {
		var err error
		if in.Classes, err = c.testResults.Progress(ctx); err != nil {
			klog.FromContext(ctx).V(2).Info("Reporting no StorageClasses, because the results of fence test cannot be read", "err", err)
		}
	}

	if c.power != nil {
		in.NeedRebootTest = c.power.NeedRebootTest()
	}
}

func (c *controllers) fenceWaits() (waits []status.Wait) {
	for _, f := range c.fences {
		if f.waits != nil {
			waits = append(waits, f.waits()...)
		}
	}
	return waits
}

func (c *controllers) fenceCaveats() (checks []move.Check) {
	for _, f := range c.fences {
		if f.caveats != nil {
			checks = append(checks, f.caveats())
		}
	}
	if c.testResults != nil {
		checks = append(checks, c.testResults.Caveats)
	}
	return checks
}
