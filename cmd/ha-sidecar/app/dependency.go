package app

import (
	"os"

	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/internal/report/dependency"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// dependencyChecker checks, for the survey, what a move needs of the cluster.
func (d deps) dependencyChecker(c *controllers) *dependency.Checker {
	policy := d.opts.policy(d.drivers)
	cfg := dependency.Config{
		Client: d.clients.Work, Informers: d.shared, Drivers: d.drivers, Clock: clock.RealClock{},
		Namespace: d.namespace, Pod: os.Getenv("POD_NAME"), LeaseDuration: d.opts.Leader.LeaseDuration,
		Trust:          nodestate.Trust{Shutdown: policy.TrustShutdown, Deletion: policy.TrustNodeDeletion},
		OptIn:          policy.Scope == plan.ScopeOptIn,
		FencesVolumes:  d.usableFence().scope == volume.ScopeVolume,
		HasDetachFence: c.detachFenced(),
		NetworkFenced:  func() []string { return d.networkFenced(c) },
	}

	if d.others != nil {
		cfg.Elections = d.others.Informer().GetStore()
		cfg.HasStorageRights = d.others.HasStorageRights
	}
	return dependency.New(cfg)
}
