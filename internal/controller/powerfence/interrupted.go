package powerfence

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

// finishInterruptedTests starts the machines that tests have left off. It runs in observe mode too, as tests do.
func (c *Controller) finishInterruptedTests(ctx context.Context) {
	for key, r := range ptr.Deref(c.results.Load(), nil) {
		if !r.IsInterrupted(c.cfg.Clock.Now()) || !c.cfg.IsLeader() {
			continue
		}

		node, err := c.nodes.Get(r.Node)
		if err != nil {
			// The quota needs only the name. finish reads the Node itself, and ends the test if that is gone.
			node = &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: r.Node}}
		}

		c.withinQuota(node, "finish test "+key, func() { c.finishInterruptedTest(ctx, key, r) })
	}
}

func (c *Controller) finishInterruptedTest(ctx context.Context, key string, r powerproof.Result) {
	done, err := powerproof.Finisher{Client: c.cfg.Client, Namespace: c.cfg.Namespace, File: c.file.Load(), Call: c.call}.Finish(ctx, key, r)
	switch {
	case err != nil && ctx.Err() == nil:
		c.warnOfFile(ctx, EventTestUnfinished, fmt.Sprintf("The power test of node %s was interrupted, and a machine may still be off, retrying: %v", r.Node, err))
	case done != "":
		c.report(ctx, r.Node, v1.EventTypeWarning, EventTestInterrupted, "A power test was interrupted. "+done)
	}
}
