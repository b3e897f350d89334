package app

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/toleration"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
)

// buildTolerations creates the controller that keeps Kubernetes from starting a second writer.
func buildTolerations(d deps, c *controllers) (task, error) {
	controller, err := toleration.New(toleration.Config{
		Drivers: d.drivers, Enforces: d.opts.enforces(), Evidence: c.leases.Evidence,
		Client: d.clients.Work, Informers: d.shared, Recorder: d.recorder,
	})
	if err != nil {
		return task{}, fmt.Errorf("creating the controller of tolerations: %w", err)
	}

	c.tolerations = controller
	return task{name: "toleration", run: func(ctx context.Context) error {
		d.checkRightToPatchPods(ctx, c)
		return controller.Run(ctx)
	}}, nil
}

// checkRightToPatchPods notes whether the process may change tolerations. To lack that right is no problem of the
// installation: the forecast of each pod that needs it has a warning instead.
func (d deps) checkRightToPatchPods(ctx context.Context, c *controllers) {
	if c.tolerations == nil || !d.opts.enforces() {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	denials := permissions.Check(ctx, d.clients.Reviews, d.namespace, []permissions.Need{{Rights: permissions.Tolerations}})
	if ctx.Err() == nil {
		c.mayPatchPods.Store(len(denials) == 0)
	}
}

// preventsSecondWriter reports whether Kubernetes would be kept from replacing a pod while its machine answers.
func (c *controllers) preventsSecondWriter(pod *v1.Pod, fate move.Fate) bool {
	return c.mayPatchPods.Load() && c.tolerations.WouldKeep(pod, fate)
}
