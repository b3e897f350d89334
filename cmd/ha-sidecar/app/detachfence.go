package app

import (
	"context"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// detachFence takes one volume from a node with ControllerUnpublishVolume, before any pod is deleted. To select it is the
// user's declaration that this call revokes access.
var detachFence = &fenceKind{
	name: string(classfence.Detach), scope: volume.ScopeVolume,
	besideDriver: buildOwnDetach, inCluster: buildDetachByAttacher,
	rights: func(d deps) []permissions.Right {
		if !d.opts.Cluster.Enabled {
			return nil
		}
		return []permissions.Right{{Resource: "configmaps", Verbs: "get update", Namespace: permissions.OwnNamespace, Name: detachfence.ConfigMap}}
	},
}

// buildOwnDetach makes the call itself, since a sidecar is the attacher.
func buildOwnDetach(d deps, c *controllers, f *fence) error {
	volumes := d.shared.Core().V1().PersistentVolumes().Lister()
	classes := d.shared.Storage().V1().StorageClasses().Lister()

	fencer := &detachfence.Unpublisher{
		Unpublish:   c.attacher.Fence,
		StoreHolds:  func(ctx context.Context) error { return c.mover.ProveHoldsAreStored(ctx) }, // hacontroller is built later
		MayReuseLUN: func(va *storagev1.VolumeAttachment) bool { return detachfence.MayReuseLUN(va, volumes, classes) },
	}
	f.fencer = fencer
	f.Accepts = fencer.Accepts
	if d.opts.enforces() {
		f.tasks = []task{{name: f.kind.controller(), run: fencer.Run}}
	}
	return nil
}

var _ hacontroller.PinningFencer = (*detachfence.Fencer)(nil)

// buildDetachByAttacher has the driver's own attacher make the call.
func buildDetachByAttacher(d deps, c *controllers, f *fence) error {
	fencer, err := detachfence.New(detachfence.Config{
		Client: d.clients.Work, Informers: d.shared, Namespace: d.namespace, Covers: f.Covers,
		MayBegin: func() bool { return d.opts.enforces() && len(c.classes.Using(classfence.Detach)) > 0 },
	})
	if err != nil {
		return err
	}

	elections := d.others.Informer()
	resumption, err := detachfence.NewThaw(detachfence.ThawConfig{
		Informers: d.shared, Elections: elections, Heartbeats: nodestate.NewLeaseCache(d.leases.GetIndexer()), Overdue: c.leases.Overdue,
		Finder: attachers.Finder{Elections: elections.GetStore(), HasStorageRights: d.others.HasStorageRights, Drivers: d.drivers, Clock: clock.RealClock{}},
		Trust:  nodestate.Trust{Shutdown: d.opts.Failover.Policy.TrustShutdown},
	})
	if err != nil {
		return err
	}

	f.Patience = 20 * time.Second
	f.Accepts = fencer.Accepts
	f.Lasts = resumption.Check
	f.Acknowledged = detachfence.Acknowledged

	f.fencer = fencer
	f.tasks = []task{{name: f.kind.controller(), run: fencer.Run}}
	f.problems = fencer.Problems
	f.waits = fencer.Waits
	return nil
}

// detachFenced returns a function that reports whether a volume has the detach fence. It returns nil beside a driver.
func (c *controllers) detachFenced() func(*v1.PersistentVolume) bool {
	if c.classes == nil {
		return nil
	}
	return c.classes.Covers(classfence.Detach)
}
