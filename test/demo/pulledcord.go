package main

import (
	"context"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func pulledCordWorld() rig.Config {
	fmt.Print(`PostgreSQL runs on three nodes with a real kubelet and containerd, and no machine has a power device. The driver runs
with external-attacher, and would attach a volume to two nodes if it were asked to.
A frozen attacher could undo the fence, so detach would not free the node on which it leads. As init advises, the
attacher therefore has --reconcile-sync=87600h. It runs on the same nodes as the database.
One helm install adds ha-sidecar, and the StorageClass has the annotation ha-sidecar.io/fence: detach.
A client on the database's own node commits 50 numbered rows a second.
The cord of the database's node is pulled, the next node freezes, and the third is cut off and goes on writing.
ha-sidecar runs with failover.mode=enforce and failover.nodeFailure=lease. All timers have their defaults.
A frozen node still answers on the network, so that move waits for Kubernetes.

`)
	return rig.Config{
		Real: true, ClusterMode: true, Lax: true, WithoutIPMI: true, Nodes: 3, Replicas: 2, Images: []string{postgres.Image},
		Values: []string{"failover.mode=enforce", "failover.nodeFailure=lease"}, FeatureGates: "CSIVolumeHealth=false",
		AttacherArgs: []string{rig.NoReconcile},
	}
}

// playPulledCord fails the database over three times behind the detach fence, and checks its commits.
func playPulledCord(ctx context.Context, world *rig.Rig, _ bool, result *Result) (hints func(), err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, realBound, fmt.Errorf("the demonstration took longer than %v", realBound))
	defer cancel()
	if err := world.InstallCluster(ctx, nil); err != nil {
		return nil, err
	}
	fmt.Println("  started the pods of helm install " + rig.Current.Chart)
	showPods(world)
	db, err := postgres.Start(ctx, world, database, "", rig.DeclareDetach)
	if err != nil {
		return nil, err
	}
	defer db.Stop()
	steps := func(f postgres.Failover) []milestone {
		node := f.Old.Spec.NodeName
		return slices.Insert(cutOffSteps(f.Old), 1,
			milestone{"VolumeAttachment deleted, and kept by ha-sidecar's finalizer",
				db.OnAttachment(node, func(va *storagev1.VolumeAttachment) bool { return va.DeletionTimestamp != nil })},
			milestone{"external-attacher has detached the volume",
				db.OnAttachment(node, func(va *storagev1.VolumeAttachment) bool { return !va.Status.Attached })},
		)
	}
	return showFaults(ctx, world, db, result, steps, postgres.PowerOff, postgres.Freeze, postgres.Partition)
}
