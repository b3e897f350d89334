package failover

import (
	"context"

	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// logTroubles logs each node that has entered another phase, or has escalated to another fence.
func logTroubles(ctx context.Context, before, after move.Troubles) {
	for node, t := range after.ByNode {
		last := before.ByNode[node]
		changed := last.Phase != t.Phase || last.Fence != t.Fence
		if changed && node != "" {
			klog.FromContext(ctx).Info("Node changed", "node", node, "phase", t.Phase, "fence", t.Fence)
		}
	}
}

// logAnswers logs and counts every answer once until it changes.
func (c *Controller) logAnswers(ctx context.Context, d Decision) {
	logger := klog.FromContext(ctx)
	current := map[string]bool{}
	for _, a := range d.Answers {
		key := a.Key.Node + "/" + string(a.Key.Handle)
		current[key] = true
		primary := a.Primary()
		if !c.logged.Changed(key, string(a.Action)+"/"+string(primary.Code)) {
			continue
		}

		c.metrics.decisions.WithLabelValues(string(a.Action), string(primary.Code)).Inc()
		logger.Info("Decided", "action", a.Action, "reason", primary.Code, "message", primary.Message,
			"volumeHandle", a.Key.Handle, "node", a.Key.Node, "persistentVolume", a.PV,
			"claim", text.Names(c.caches.claimsOf(a.Key.Handle)), "podNames", podNamesOf(a.Closure),
			"pods", len(a.Closure.Pods), "volumes", len(a.Closure.Volumes))
	}

	c.logged.ForgetFunc(func(key, _ string) bool {
		if !current[key] {
			logger.Info("Volume no longer needs a decision", "key", key)
		}
		return !current[key]
	})
}

// logObstacles logs at V(4) every reason why the pods of a failing volume are not being moved. logAnswers has only the
// first reason, and only when it changes.
func logObstacles(ctx context.Context, mode Mode, d Decision) {
	logger := klog.FromContext(ctx).V(4)
	if !logger.Enabled() {
		return
	}

	for _, a := range d.Answers {
		// A degraded volume, or one that has left its node, keeps no pod down. It may be reported for days.
		if a.Action == ActionReport && len(a.Closure.Volumes) == 0 {
			continue
		}

		logger := logger.WithValues("node", a.Key.Node, "persistentVolume", a.PV, "podNames", podNamesOf(a.Closure))
		if a.Action == ActionMove && mode != ModeEnforce {
			logger.Info("Not moving pods, because the mode is not enforce", "mode", mode)
		}
		for _, reason := range a.Against() {
			logger.Info("Not moving pods yet", "action", reason.Action, "reason", reason.Code, "message", reason.Message)
		}
	}
}

func podNamesOf(closure Closure) string {
	var names []string
	for _, pod := range closure.Pods {
		names = append(names, pod.Namespace+"/"+pod.Name)
	}
	return text.Names(names)
}
