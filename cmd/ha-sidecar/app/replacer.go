package app

import (
	"fmt"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/replacer"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// buildReplacer creates the controller that replaces the pods which a move needs, such as a csi-attacher or a webhook, if
// they ran on the failed node too.
func buildReplacer(d deps, c *controllers) ([]task, error) {
	if !d.opts.enforces() {
		return nil, nil
	}

	checker := d.dependencyChecker(c)
	r, err := replacer.New(replacer.Config{
		Plan: c.decider.Plan, StillFailed: c.leases.ReadStillFailed, IsLeader: func() bool { return d.leader.IsLeader() },
		Needs: checker.Needs, ControllerPlugins: checker.ControllerPlugins, CutOffNodes: c.cutOffNodes,
		OptInOnly: d.opts.Failover.Policy.Scope == plan.ScopeOptIn,
		Client:    d.clients.Work, Informers: d.shared, Recorder: d.recorder, Registry: d.registry, Clock: clock.RealClock{},
	})
	if err != nil {
		return nil, fmt.Errorf("creating the replacer: %w", err)
	}

	c.replacer = r
	return []task{{name: "replacer", run: r.Run}}, nil
}

// notePlan forwards to the replacer, which is built after failover.
func (c *controllers) notePlan(p plan.Plan) {
	if c.replacer != nil {
		c.replacer.Note(p)
	}
}
