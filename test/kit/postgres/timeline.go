package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Timeline has the steps of a failover behind a fence, from the start of the fault.
type Timeline struct {
	// Unknown is when the Node stopped being Ready, or 0 if it has not.
	Unknown time.Duration
	// Begun is when the fence was recorded, and Proven when the machine was tainted as off or the volume was detached.
	Begun, Proven time.Duration
	// Deleted is for the old pod, Attached and Committed are for the new one.
	Deleted, Attached, Committed time.Duration
}

func (t Timeline) String() string {
	return fmt.Sprintf("fence begun %5.1f s, proven %5.1f s, pod deleted %5.1f s, attached %5.1f s, first commit %5.1f s",
		t.Begun.Seconds(), t.Proven.Seconds(), t.Deleted.Seconds(), t.Attached.Seconds(), t.Committed.Seconds())
}

// PowerFenced returns the timeline of a failover. It fails unless the machine was off before anything relied on that.
func (db *Database) PowerFenced(f Failover) (Timeline, error) {
	return db.timeline(f, db.world.Machine(f.Old.Spec.NodeName).LastOff(),
		f.onOldNode(func(node *v1.Node) bool { return node.Annotations["ha-sidecar.io/power-fence"] != "" }),
		f.onOldNode(func(node *v1.Node) bool { return rig.HasTaint(node, v1.TaintNodeOutOfService) }))
}

// DetachFenced is PowerFenced for the detach fence, where the storage must have taken the volume from the node.
func (db *Database) DetachFenced(ctx context.Context, f Failover) (Timeline, error) {
	cutOff, err := db.unpublishedAt(ctx, f)
	if err != nil {
		return Timeline{}, err
	}

	name := f.Old.Spec.NodeName
	return db.timeline(f, cutOff, db.OnAttachment(name, volume.Fenced),
		db.OnAttachment(name, func(va *storagev1.VolumeAttachment) bool { return !va.Status.Attached }))
}

// SidecarFenced is DetachFenced for the sidecar. It calls the driver itself, so no object shows the driver's answer.
func (db *Database) SidecarFenced(ctx context.Context, f Failover) (Timeline, error) {
	cutOff, err := db.unpublishedAt(ctx, f)
	if err != nil {
		return Timeline{}, err
	}

	return db.timeline(f, cutOff, db.OnAttachment(f.Old.Spec.NodeName, volume.Fenced), nil)
}

// unpublishedAt returns when the storage took the volume from the node that the database left.
func (db *Database) unpublishedAt(ctx context.Context, f Failover) (time.Time, error) {
	ledger, err := db.world.Driver.Ledger(ctx)
	if err != nil {
		return time.Time{}, fmt.Errorf("reading the driver's ledger: %w", err)
	}

	name := f.Old.Spec.NodeName
	i := slices.IndexFunc(ledger, func(e state.Entry) bool {
		return e.Op == state.OpUnpublish && e.Node == name && e.Volume == db.Volume.Spec.CSI.VolumeHandle && e.Time.After(f.Began)
	})
	if i < 0 {
		return time.Time{}, fmt.Errorf("the volume was not unpublished from %s", name)
	}
	return ledger[i].Time, nil
}

func (f Failover) onOldNode(match func(*v1.Node) bool) func(rig.Change) bool {
	return func(c rig.Change) bool {
		node, ok := c.New.(*v1.Node)
		return ok && node.Name == f.Old.Spec.NodeName && match(node)
	}
}

// OnAttachment matches a change of the database's VolumeAttachment for a node.
func (db *Database) OnAttachment(node string, match func(*storagev1.VolumeAttachment) bool) func(rig.Change) bool {
	return func(c rig.Change) bool {
		va, ok := c.New.(*storagev1.VolumeAttachment)
		return ok && va.Spec.NodeName == node && *va.Spec.Source.PersistentVolumeName == db.Volume.Name && match(va)
	}
}

// timeline checks the steps against cutOff, which is when the old node really lost its access. If proven is nil,
// that is also when the fence was proven.
func (db *Database) timeline(f Failover, cutOff time.Time, begun, proven func(rig.Change) bool) (Timeline, error) {
	var errs []error
	first := func(what string, match func(rig.Change) bool) time.Duration {
		at, found := db.world.Observer.First(f.Began, match)
		if !found {
			errs = append(errs, fmt.Errorf("the %s had no %s", f.Fault, what))
		}
		return at.Sub(f.Began)
	}
	t := Timeline{
		Begun: first("record of the fence", begun), Proven: cutOff.Sub(f.Began),
		Deleted: first("deletion of the pod", func(c rig.Change) bool {
			pod, ok := c.Old.(*v1.Pod)
			return ok && c.Verb == "deleted" && pod.UID == f.Old.UID
		}),
		Attached: first("attachment on another node",
			db.OnAttachment(f.New.Spec.NodeName, func(va *storagev1.VolumeAttachment) bool { return va.Status.Attached })),
		Committed: f.First.Acknowledged.Sub(f.Began),
	}
	if proven != nil {
		t.Proven = first("proof of the fence", proven)
	}
	if at, found := db.world.Observer.First(f.Began, f.onOldNode(func(node *v1.Node) bool { return !nodestate.Reported(node).Ready() })); found {
		t.Unknown = at.Sub(f.Began)
	}
	if cutOff.Before(f.Began) {
		errs = append(errs, fmt.Errorf("%s was not cut off", f.Old.Spec.NodeName))
	} else if after := cutOff.Sub(f.Began); after > min(t.Proven, t.Deleted) {
		errs = append(errs, fmt.Errorf("%s was cut off only after %.1f s: %v", f.Old.Spec.NodeName, after.Seconds(), t))
	}
	return t, errors.Join(errs...)
}

// AwaitReturn waits until the node that the database left is back, and the chart's pods work.
func (db *Database) AwaitReturn(ctx context.Context, f Failover) error {
	if err := db.world.AwaitBack(ctx, f.Old.Spec.NodeName); err != nil {
		return err
	}
	return db.world.AwaitInstalled(ctx)
}
