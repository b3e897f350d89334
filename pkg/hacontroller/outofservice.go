package hacontroller

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// outOfServiceMax is how long after the last volume was held the taint may be there.
// Kubernetes evicts the other pods of a node five minutes after it has failed.
const outOfServiceMax = 3 * time.Minute

func isOutOfService(t v1.Taint) bool { return t.Key == v1.TaintNodeOutOfService }

// syncOutOfService spares the next pods up to a minute. That often kube-controller-manager
// checks whether the volumes of a failed node are still attached, but at once if the node
// has the taint out-of-service.
//
// The taint is about the whole node: Kubernetes then detaches all volumes, and deletes all
// pods that are terminating there. So it is set only when neither can hit anybody.
func (hac *HAController) syncOutOfService(ctx context.Context, l *live) error {
	node := l.node
	if node == nil {
		return nil
	}
	tainted := ourOutOfService(node)
	if !tainted && slices.ContainsFunc(node.Spec.Taints, isOutOfService) {
		return nil
	}
	wanted := !l.ready() && onlyFencedReported(node, hac.clock.Now())
	if wanted && !tainted {
		attached, err := hac.anyAttached(ctx, node.Name)
		if err != nil {
			return err
		}
		wanted = !attached
	}
	if wanted {
		if err := hac.listPods(ctx, l, node.Name); err != nil {
			return err
		}
		wanted = !l.terminating()
	}
	if wanted == tainted {
		return nil
	}
	// Once for each hold: another driver's ha-sidecar may have removed it for reasons of its own.
	hold := node.Annotations[volume.HoldKey(hac.driver)]
	if last, _ := hac.outOfServiceFor.Load(node.Name); wanted && last == hold {
		return nil
	}
	// NoSchedule, since NoExecute would evict pods.
	taints := slices.DeleteFunc(slices.Clone(node.Spec.Taints), isOutOfService)
	if wanted {
		taints = append(taints, v1.Taint{Key: v1.TaintNodeOutOfService, Value: volume.OutOfServiceValue, Effect: v1.TaintEffectNoSchedule})
	}
	patch := newNodePatch(node)
	patch.setTaints(taints)
	patch.unchangedSince()
	updated, err := hac.patchNode(ctx, patch)
	if err != nil {
		return fmt.Errorf("changing the taint %s of node %s: %w", v1.TaintNodeOutOfService, node.Name, err)
	}
	if wanted {
		hac.outOfServiceFor.Store(node.Name, hold)
	}
	l.putNode(updated, hac.driver)
	return nil
}

func ourOutOfService(node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return isOutOfService(t) && t.Value == volume.OutOfServiceValue })
}

// onlyFencedReported reports whether a node still has volumes according to its status, and
// all of them were fenced, by whatever driver's ha-sidecar.
func onlyFencedReported(node *v1.Node, now time.Time) bool {
	fenced, recent := map[v1.UniqueVolumeName]bool{}, false
	for key := range node.Annotations {
		driver, ok := strings.CutPrefix(key, volume.HoldKey(""))
		rec, err := holdRecordOf(node, driver)
		if !ok || err != nil || rebooted(node, rec) {
			continue
		}
		for _, v := range rec.Volumes {
			fenced[volume.UniqueName(driver, v.Handle)] = v.Fenced
			recent = recent || now.Sub(rec.HeldSince(v).Time) < outOfServiceMax
		}
	}
	return recent && len(node.Status.VolumesAttached) > 0 &&
		!slices.ContainsFunc(node.Status.VolumesAttached, func(a v1.AttachedVolume) bool { return !fenced[a.Name] }) &&
		!slices.ContainsFunc(node.Status.VolumesInUse, func(name v1.UniqueVolumeName) bool { return !fenced[name] })
}

// terminating reports whether a pod of the node is being deleted.
func (l *live) terminating() bool {
	for _, pod := range l.pods {
		if pod.DeletionTimestamp != nil {
			return true
		}
	}
	return false
}

// anyAttached reports whether the node has a VolumeAttachment, of whatever driver.
func (hac *HAController) anyAttached(ctx context.Context, node string) (bool, error) {
	if len(hac.caches.vasByNode(node)) > 0 {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, DefaultRequestTimeout)
	defer cancel()
	vas, err := hac.client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err != nil {
		return true, fmt.Errorf("listing VolumeAttachments: %w", err)
	}
	return slices.ContainsFunc(vas.Items, func(va storagev1.VolumeAttachment) bool { return va.Spec.NodeName == node }), nil
}
