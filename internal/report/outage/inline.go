package outage

import (
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/podstate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// An inline nfs: volume has no PersistentVolume, so it gets no verdict and no move. Its pod is down for as long as the node
// monitor reports its mount.

// reportCountsFor is how long a report counts that its node monitor has not renewed. The monitor does so each minute.
const reportCountsFor = 150 * time.Second

// indexNFSReport selects the CSINodes whose node monitor names a mount of an nfs: volume.
func indexNFSReport(csiNode *storagev1.CSINode) []string {
	if strings.Contains(csiNode.Annotations[volume.NodeReportKey(volume.ClusterName)], kube.NFSDriver) {
		return []string{troubled}
	}
	return nil
}

// onFailedInlineVolumes returns the pods with an inline nfs: volume that fails.
func (t *Tracker) onFailedInlineVolumes() (hit []outage) {
	if !t.cfg.Drivers.Has(kube.NFSDriver) {
		return nil
	}

	for _, csiNode := range t.nfsReports(troubled) {
		report, err := volume.ParseNodeReport(csiNode.Annotations[volume.NodeReportKey(volume.ClusterName)])
		isOutdated := t.cfg.Leases.RenewTime(csiNode.Name).Sub(report.Time.Time) > reportCountsFor // both by the node's clock
		if err == nil && !isOutdated && t.IsUp(csiNode.Name) {
			hit = append(hit, t.findInlineFailures(csiNode.Name, report)...)
		}
	}
	return hit
}

func (t *Tracker) findInlineFailures(node string, report volume.NodeReport) (hit []outage) {
	pods := kube.ByUID(t.allPodsOn(node))
	for _, r := range report.Volumes {
		for _, handle := range r.Handles {
			mount, isNFS := kube.ParseNFSMount(t.cfg.Drivers, handle)
			pod := pods[mount.Pod]
			if !isNFS || r.Condition == nil || pod == nil || !podstate.IsActive(pod) || mount.InlineSource(pod) == nil {
				continue
			}

			hit = append(hit, outage{pod: pod, failure: failure{
				node: node, kind: status.LostPath, since: t.cfg.Clock.Now(), before: status.PodStarted, inline: r.Condition,
				detail: "the inline nfs: volume " + mount.Name + " fails: " + r.Condition.Message,
			}})
		}
	}
	return hit
}

// explainInlineFailure advises a restart only if that mounts the volume again, and loses nothing.
func explainInlineFailure(o *outage) explanation {
	const checkServer = "check the NFS server, and the node's path to it"
	e := explanation{step: status.Refused, final: true}.because(move.InlineVolumeFails, o.detail)

	switch owner := podstate.OwnerOf(o.pod).Kind; {
	case o.inline.Kind != volume.Damaged:
		// The mount works again once its server answers, so the pod pages no sooner than after any other wait.
		e.step = status.Waiting
		e.why = move.Finding{Reason: move.Stalled, Detail: o.detail, Remedy: checkServer}
	case owner == "", kube.IsMirror(o.pod):
		e.why.KeepsPod = true
		e.why.Remedy = checkServer + "; then create the pod again from its manifest, since no controller would"
	case move.LossByDeletion(o.pod) != "":
		e.why.KeepsPod = true
		e.why.Remedy = checkServer + "; only a new pod mounts the volume again, but " + move.LossByDeletion(o.pod)
	case move.IsReplica(o.pod):
		e.why.Remedy = move.InlineVolumeFails.Row().Remedy + "; delete the stopped pod only once it has Failed"
	}
	return e
}

// stopsFirst reports whether a remedy must not delete a pod. An inline volume has no access mode that would allow two
// writers, and a file that is open can still be written on a stale mount.
func (t *Tracker) stopsFirst(o *outage) bool {
	isInlineOfReplica := o.inline != nil && move.IsReplica(o.pod)
	return isInlineOfReplica || t.writesUntilStopped(o.pod)
}

func (t *Tracker) writesUntilStopped(pod *v1.Pod) bool {
	return !move.WaitsForMounts(pod) && t.reader.MustStopFirst(pod)
}
