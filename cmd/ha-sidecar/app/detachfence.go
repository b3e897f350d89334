package app

import (
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// detachFence has the driver's own attacher detach the volume, before any pod is deleted.
var detachFence = &fenceKind{
	name: string(classfence.Detach), scope: volume.ScopeVolume, declared: true, timeout: 20 * time.Second,
	build:  buildDetachFence,
	rights: []permissions.Right{{Resource: "configmaps", Verbs: "get update", Namespace: permissions.OwnNamespace, Name: detachfence.ConfigMap}},
}

var _ hacontroller.PinningFencer = (*detachfence.Fencer)(nil)

func buildDetachFence(d deps, c *controllers) (fence, error) {
	fencer, err := detachfence.New(detachfence.Config{
		Client: d.clients.Work, Informers: d.shared, Namespace: d.namespace, Covers: c.classes.Covers(classfence.Detach),
		MayBegin: func() bool { return d.opts.enforces() && len(c.classes.Using(classfence.Detach)) > 0 },
	})
	if err != nil {
		return fence{}, err
	}

	elections := d.others.Informer()
	resumption, err := detachfence.NewThaw(detachfence.ThawConfig{
		Informers: d.shared, Elections: elections, Heartbeats: nodestate.NewLeaseCache(d.leases.GetIndexer()), Overdue: c.monitor.Overdue,
		Finder: attachers.Finder{Elections: elections.GetStore(), HasStorageRights: d.others.HasStorageRights, Drivers: d.drivers, Clock: clock.RealClock{}},
		Trust:  nodestate.Trust{Shutdown: d.opts.Failover.Policy.TrustShutdown},
	})
	if err != nil {
		return fence{}, err
	}

	return fence{
		fencer: fencer, run: fencer.Run, accepts: fencer.Accepts, lasts: resumption.Check, acknowledged: detachfence.Acknowledged,
		problems: fencer.Problems, waits: fencer.Waits,
	}, nil
}

// detachFenced returns a function that reports whether a volume has the detach fence. It returns nil beside a driver.
func (c *controllers) detachFenced() func(*v1.PersistentVolume) bool {
	if c.classes == nil {
		return nil
	}
	return c.classes.Covers(classfence.Detach)
}
