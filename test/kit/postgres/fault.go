package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Fault is what happens to the database's node.
type Fault string

// The faults.
const (
	LostPath    Fault = "lost path"
	PowerOff    Fault = "power-off"
	Partition   Fault = "partition"
	DeadKubelet Fault = "dead kubelet"
	HungKubelet Fault = "hung kubelet"
	Freeze      Fault = "freeze"
	// Suspend needs the rig's option VCenter.
	Suspend Fault = "suspension"
)

// Failover is a move of the database.
type Failover struct {
	Fault    Fault
	Began    time.Time
	Old, New *v1.Pod
	// Last is the old pod's last commit, and First the new pod's first.
	Last, First Commit
}

// Steps returns how the fault begins and ends on a node. A lost path is that to the volumes, given by their handles.
func (fault Fault) Steps(world *rig.Rig, node string, volumes ...string) (inject, repair func(context.Context) error) {
	m := world.Machine(node)
	onEachPath := func(change func(ctx context.Context, volume, node string) error) func(context.Context) error {
		return func(ctx context.Context) (err error) {
			for _, id := range volumes {
				err = errors.Join(err, change(ctx, id, node))
			}
			return err
		}
	}
	switch fault {
	case PowerOff:
		return m.PowerOff, m.Boot
	case Partition:
		return m.Partition, m.Reconnect
	case DeadKubelet:
		return m.KillKubelet, m.StartKubelet
	case HungKubelet:
		return m.PauseKubelet, m.ContinueKubelet
	case Freeze:
		return m.Freeze, m.Thaw
	case Suspend:
		return m.Suspend, m.Reboot
	default:
		return onEachPath(world.Driver.FailPath), onEachPath(world.Driver.HealPath)
	}
}

// Fail injects a fault on the database's node, and waits until the database commits on another node.
func (db *Database) Fail(ctx context.Context, fault Fault) (f Failover, err error) {
	f = Failover{Fault: fault, Old: db.Pod(), Began: time.Now()}
	inject, _ := fault.Steps(db.world, f.Old.Spec.NodeName, db.Volume.Spec.CSI.VolumeHandle)
	if err := inject(ctx); err != nil {
		return f, err
	}
	if f.New, f.First, err = db.AwaitSuccessor(ctx, f.Old); err != nil {
		return f, fmt.Errorf("after a %s on %s: %w", fault, f.Old.Spec.NodeName, err)
	}
	_, f.Last, _ = db.CommitsOf(f.Old)
	if f.New.Spec.NodeName == f.Old.Spec.NodeName {
		return f, fmt.Errorf("after a %s the database came back on %s", fault, f.Old.Spec.NodeName)
	}
	if (fault == Partition || fault == DeadKubelet) && f.Last.Sent.Sub(f.Began) < 5*time.Second {
		return f, fmt.Errorf("the old pod stopped committing right after the %s, so the fence was not put to the test", fault)
	}
	return f, nil
}

// Repair ends the fault. Only a node that was powered off is rebooted.
func (db *Database) Repair(ctx context.Context, f Failover) error {
	_, repair := f.Fault.Steps(db.world, f.Old.Spec.NodeName, db.Volume.Spec.CSI.VolumeHandle)
	return repair(ctx)
}

// AwaitRelease waits until the node that the database left is no longer held, and the chart's pods are ready.
func (db *Database) AwaitRelease(ctx context.Context, f Failover) error {
	node := f.Old.Spec.NodeName
	if err := db.world.Await(ctx, "the hold on "+node+" is released", func() bool {
		now := db.world.Node(node)
		return !rig.HasTaint(now, volume.HoldKey(rig.Driver)) && !rig.HasTaint(now, volume.HoldKey(volume.ClusterName))
	}); err != nil {
		return err
	}
	return db.world.AwaitInstalled(ctx)
}
