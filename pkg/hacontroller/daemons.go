package hacontroller

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// Storage that runs on the nodes needs its daemons to set or lift a fence, and each daemon needs its own node. So the
// hold of a node without old mounts has no taint while such a pod waits. Its record, and the fence, stay.

// admitDaemons removes the hold's taint for as long as a daemon needs that, and then restores it.
func (hac *HAController) admitDaemons(ctx context.Context, l *live, ops []*operation) error {
	var daemon *v1.Pod
	if hac.hasNoOldMount(l, ops) {
		daemon = hac.findWaitingDaemon(l.node)
	} else if len(ops) > 0 || !hac.isTaintDue(l) { // a move sets the taint itself
		return nil
	}

	l.hold.Open = daemon != nil && nodestate.Reported(l.node).Ready()

	// A hold is right as it is if it is tainted and closed, or open and without its taint.
	if l.hold.Tainted != l.hold.Open {
		return nil
	}

	updated, err := hac.patchNode(ctx, l.hold.SyncTaint())
	if err != nil {
		return fmt.Errorf("changing the taint of the hold of node %s: %w", l.node.Name, err)
	}
	l.putNode(updated, hac.drivers.Name())
	if l.hold.Open {
		klog.FromContext(ctx).Info("Removed the taint of a hold for a pod that no other node can run", "node", updated.Name, "pod", klog.KObj(daemon))
		hac.event(updated, v1.EventTypeNormal, HoldOpenedEventReason,
			"The node has no fenced mount left, and only it can run a pending pod, so the hold has no taint until that pod is scheduled")
	}
	return nil
}

// isTaintDue reports whether to close a hold that a finished move has left open. It is true only once in a while,
// because another controller may keep removing the taint.
func (hac *HAController) isTaintDue(l *live) bool {
	if l.hold.Tainted || len(l.hold.Record.Volumes) == 0 {
		return false
	}

	if _, recently := hac.retainted.Get(l.node.Name); recently {
		return false
	}

	hac.retainted.Set(l.node.Name, nil, holdRetryMax)
	return true
}

// hasNoOldMount reports whether a held node has rebooted, or is clean and only waits for its fence to be lifted.
func (hac *HAController) hasNoOldMount(l *live, ops []*operation) bool {
	if !l.hold.Recorded {
		return false
	}
	if len(ops) == 0 {
		return l.hold.Rebooted || l.hold.AwaitsOnlyLift(hac.releaseEvidence(l, ops))
	}

	// A fence that is still under way renews the hold for the new boot, so its own record counts.
	return !slices.ContainsFunc(ops, func(op *operation) bool { return !op.hasRebooted(l) })
}

// findWaitingDaemon returns an unscheduled pod that only this node can run, or nil.
// A daemon may have a local volume, but none of the storage that the hold is about.
func (hac *HAController) findWaitingDaemon(node *v1.Node) *v1.Pod {
	isOurs := func(pv *v1.PersistentVolume) bool {
		return hac.drivers.HandleOf(kube.CSISource(pv)) != "" && pv.Spec.NodeAffinity == nil
	}

	for _, pod := range hac.caches.podsByNode("") {
		var volumes []*v1.PersistentVolume
		for name := range hac.volumesOf(pod) {
			pv, _ := hac.caches.pvLister.Get(name) // nil if it is missing
			volumes = append(volumes, pv)
		}
		if hold.ShutsOutOf(node, pod, hac.drivers.Name(), volumes...) && !slices.ContainsFunc(volumes, isOurs) {
			return pod
		}
	}
	return nil
}
