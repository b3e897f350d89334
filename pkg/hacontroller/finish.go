package hacontroller

import (
	"context"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// stillReportedAfter is how long kube-controller-manager may report a volume as
// attached whose VolumeAttachment is gone, before an event says what to do. It checks
// every minute.
const stillReportedAfter = 2 * time.Minute

// reportFinished reports the operations that came to their end, and forgets those of
// node that are neither in operations nor still being watched to their end. It returns
// whether any is.
func (hac *HAController) reportFinished(ctx context.Context, node string, ops []*operation) (watching bool) {
	existing := hac.attachedTo(node)
	keep := map[*progress]bool{}
	for _, op := range ops {
		keep[op.progress] = true
	}
	hac.mu.Lock()
	all := maps.Clone(hac.progress)
	hac.mu.Unlock()
	for _, p := range all {
		vas, pvs, finishing := p.waitsFor(hac.clock.Now())
		if p.node != node || keep[p] || !finishing {
			continue
		}
		if existing.HasAny(vas...) || hac.stillReported(p, pvs) {
			keep[p], watching = true, true
			continue
		}
		hac.reached(ctx, p, pvs, MilestoneDone)
		klog.FromContext(ctx).Info("Finished failover", "persistentVolumes", pvs, "timeline", p.timeline())
		hac.event(kube.NodeReference(node), v1.EventTypeNormal, DoneEventReason,
			"Volumes %v are off this node, %v after the signal", pvs, hac.clock.Since(p.received).Round(time.Millisecond))
	}
	hac.pruneProgress(node, keep)
	return watching
}

// stillReported reports whether the Node's volumesAttached lists a volume of the operation,
// whose attachments are gone. Until it does not, kube-controller-manager attaches the
// volume nowhere else. If it was restarted before it saw the detach, it waits for an
// unmount that may never come. A volume that is attached there anew does not count.
func (hac *HAController) stillReported(p *progress, pvs []string) bool {
	node, err := hac.caches.nodeLister.Get(p.node)
	if err != nil {
		return false // The Node is gone, and its status with it.
	}
	attached := map[string]bool{}
	for _, va := range hac.attachments(p.node) {
		attached[pvOf(va)] = true
	}
	listed := slices.DeleteFunc(slices.Clone(pvs), func(name string) bool {
		pv, err := hac.caches.pvLister.Get(name)
		source := kube.CSISource(pv)
		if err != nil || source == nil || attached[name] {
			return true
		}
		unique := volume.UniqueName(hac.driver, volume.Handle(source.VolumeHandle))
		return !slices.ContainsFunc(node.Status.VolumesAttached, func(a v1.AttachedVolume) bool { return a.Name == unique })
	})
	if len(listed) == 0 {
		return false
	}
	if p.overdue(hac.clock.Now()) {
		hac.event(kube.NodeReference(p.node), v1.EventTypeWarning, StillReportedEventReason,
			"Volumes %v are detached from this node, but kube-controller-manager still reports them in status.volumesAttached and attaches them to no other node. Reboot this node", listed)
	}
	return true
}

// overdue notes that only the Node's status is still waited for, and reports once that
// this takes too long.
func (p *progress) overdue(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.detachedAt.IsZero() {
		p.detachedAt = now
	}
	if p.overdueTold || now.Sub(p.detachedAt) < stillReportedAfter {
		return false
	}
	p.overdueTold = true
	return true
}
