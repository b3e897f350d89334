package nodecontroller

import (
	"golang.org/x/sync/errgroup"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/runner"
)

// parallelism is how many nodes, or pods of a node, are handled at once.
const parallelism = 16

// each calls f for every item, a bounded number at a time. What fails for one
// item is logged and does not keep f from the others.
func each[T any](nc *NodeController, what string, items []T, f func(item *T) error) {
	var group errgroup.Group
	group.SetLimit(parallelism)
	for i := range items {
		if nc.ctx.Err() != nil {
			break
		}
		group.Go(func() error {
			_ = nc.logged(what, func() error { return f(&items[i]) })
			return nil
		})
	}
	_ = group.Wait() // every error is logged
}

// logged calls f, and logs and returns its error. A panic, in a cloud provider for
// instance, is an error too. What fails because the context ends is not logged.
func (nc *NodeController) logged(what string, f func() error) error {
	logger := klog.FromContext(nc.ctx)
	err := runner.Recover(logger, nil, f)
	if err != nil && nc.ctx.Err() == nil {
		logger.Error(err, "Failed to "+what)
	}
	return err
}
