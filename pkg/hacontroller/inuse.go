package hacontroller

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodepatch"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// syncVolumesInUse removes the volumes that were fenced and detached from the Node's status.volumesInUse.
// kube-controller-manager then attaches them elsewhere at once, instead of at its next check of all
// attachments. A kubelet that still runs adds them again, which no longer matters once they have left
// status.volumesAttached.
func (hac *HAController) syncVolumesInUse(ctx context.Context, l *live) error {
	node := l.node
	if node == nil {
		return nil
	}

	listed := sets.New[v1.UniqueVolumeName]()
	detached := sets.New[v1.UniqueVolumeName]()
	for _, attached := range node.Status.VolumesAttached {
		listed.Insert(attached.Name)
	}

	fenced := l.hold.FencedThisBoot()
	attached := hac.attachedVolumes(node.Name)
	for _, v := range l.hold.Record.Volumes {
		// kube-controller-manager takes a volume that is missing from volumesInUse for unmounted, and may give it to another
		// node. So a volume is removed only if it was fenced in this boot and its VolumeAttachment is gone. The node could
		// still write any other.
		gone := fenced.Has(v.PV) && !attached.Has(v.PV)
		if name := hac.drivers.UniqueName(v.Handle); gone && listed.Has(name) {
			detached.Insert(name)
		}
	}

	inUse := slices.DeleteFunc(slices.Clone(node.Status.VolumesInUse), detached.Has)
	if len(inUse) == len(node.Status.VolumesInUse) {
		return nil
	}

	updated, err := hac.patchNode(ctx, nodepatch.VolumesInUse(node, inUse))
	switch {
	case apierrors.IsForbidden(err):
		if hac.shouldReport(node, nodeStatusForbidden.Reason) {
			hac.event(node, v1.EventTypeWarning, StillReportedEventReason, "%s", hac.explain(nodeStatusForbidden))
		}
	case err != nil:
		return fmt.Errorf("removing fenced volumes from status.volumesInUse of node %s: %w", node.Name, err)
	default:
		l.putNode(updated, hac.drivers.Name())
	}
	return nil
}

// dropOutOfService removes the taint with which older versions got the same effect.
func (hac *HAController) dropOutOfService(ctx context.Context, l *live) error {
	if l.node == nil || !hasLegacyTaint(l.node) {
		return nil
	}

	patch := nodepatch.New(l.node)
	patch.SetTaints(slices.DeleteFunc(slices.Clone(l.node.Spec.Taints), nodestate.IsLegacyTaint))
	updated, err := hac.patchNode(ctx, patch)
	if err != nil {
		return fmt.Errorf("removing the taint %s of node %s: %w", nodestate.OutOfServiceKey, l.node.Name, err)
	}
	l.putNode(updated, hac.drivers.Name())
	return nil
}

func hasLegacyTaint(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, nodestate.IsLegacyTaint)
}
