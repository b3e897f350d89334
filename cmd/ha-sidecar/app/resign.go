package app

import (
	"context"
	"fmt"
	"time"
)

const resignCheckInterval = time.Second

// resignTask ends the term of a leader whose own kubelet has stopped: status reaches a pod only through its kubelet.
// That happens before the failure is confirmed, so that the next leader is ready to move the node's pods.
func resignTask(d deps, c *controllers) task {
	checker := d.dependencyChecker(c)
	return task{name: "resignation", run: func(ctx context.Context) error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(resignCheckInterval):
			}
			if node, outlived := checker.StandbyOutlives(c.monitor.Overdue()); outlived {
				return fmt.Errorf("node %s of this pod no longer renews its Lease; exiting, so that a standby leads", node)
			}
		}
	}}
}
