package app

import (
	"cmp"
	"context"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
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

	for _, f := range c.fences {
		if f.needRebootTest != nil {
			in.NeedRebootTest = f.needRebootTest()
		}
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

func (c *controllers) stopErasesDisks(node *v1.Node) bool {
	for _, f := range c.fences {
		if f.stopErasesDisks != nil {
			return f.stopErasesDisks(node)
		}
	}
	return localdisks.ErasedByPlatform(node)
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
