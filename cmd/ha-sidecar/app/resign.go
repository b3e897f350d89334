package app

import (
	"context"
	"fmt"
	"time"
)

const resignCheckInterval = time.Second

// resignTask makes the leader exit if its own kubelet has stopped, and a standby runs on a working node. Otherwise
// ha-sidecar status could not reach the leader, since it goes through the kubelet. The leader exits before the
// failure is confirmed, so that the next one is ready to move the node's pods.
func resignTask(d deps, c *controllers) task {
	checker := d.dependencyChecker(c)
	return task{name: "resignation", run: func(ctx context.Context) error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(resignCheckInterval):
			}

			if node, outlived := checker.StandbyOutlives(c.leases.Overdue()); outlived {
				return fmt.Errorf("node %s of this pod no longer renews its Lease; exiting, so that a standby leads", node)
			}
		}
	}}
}
