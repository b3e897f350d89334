package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// reportGrace is how long a report of a node monitor counts after it was written. The monitor
// writes it again each minute while a volume fails.
const reportGrace = 150 * time.Second

// stallGrace replaces reportGrace for a stall, so that a single report does not outlast the two minutes
// after which a stall is acted on.
const stallGrace = 90 * time.Second

// reportDelay is how long a report may take from the node monitor to this process.
const reportDelay = 2 * time.Second

func monitorOrigin(node string) origin { return origin{source: volume.SourceNodeMonitor, object: node} }

// syncNodeReport handles the node monitor's annotation on a CSINode.
func (m *Monitor) syncNodeReport(ctx context.Context, csiNode *storagev1.CSINode, now time.Time) {
	report, err := reportOf(m.cfg.Drivers.Name(), csiNode)
	if err != nil {
		klog.FromContext(ctx).Error(err, "Failed to read the report of a node monitor", "node", csiNode.Name)
		return
	}

	renewed := m.reports.observe(csiNode.Name, report.Time.Time, now)
	fenced := m.fencedOn(csiNode.Name)

	var readings []volume.Reading
	for _, r := range m.reportReadings(report, csiNode.Name, now) {
		failsBehindFence := fenced.Has(r.Key.Handle) && !r.Healthy()
		if failsBehindFence && !m.inUse(r.Key) {
			continue // The fence causes these errors, so they matter only to a pod that is still there.
		}

		// Ignore unknown volumes and those of other nodes, and keep nothing for volumes that were healthy all along.
		exists := m.tracker.attached.Has(r.Key) || len(m.volumes.names[r.Key.Handle]) > 0
		alwaysHealthy := r.Healthy() && !m.tracker.knows(r.Key)
		if exists && !alwaysHealthy && m.mayHaveVolume(r.Key) {
			readings = append(readings, r)
		}
	}

	m.tracker.observeObject(monitorOrigin(csiNode.Name), readings, now)
	if renewed {
		m.tracker.nodeRenewed(csiNode.Name, now)
	}
}

// mayHaveVolume reports whether anything but its own monitor shows that a node has a volume, or has had it lately.
func (m *Monitor) mayHaveVolume(key volume.Key) bool {
	if m.tracker.knows(key) || m.tracker.attached.Has(key) {
		return true
	}

	node, _ := m.listers.nodes.Get(key.Node) // nil if it is missing
	isHeld := hold.ListsHandle(node, m.cfg.Drivers.Name(), key.Handle)
	return isHeld || slices.ContainsFunc(m.podsUsing(key.Handle), func(pod *v1.Pod) bool { return pod.Spec.NodeName == key.Node })
}

// fencedOn returns the volumes that the node's hold lists as fenced. A reboot clears that mark before the
// node monitor replaces its report, so detached volumes of a rebooted node count too.
func (m *Monitor) fencedOn(name string) sets.Set[volume.Handle] {
	node, _ := m.listers.nodes.Get(name)     // nil if it is missing
	h := hold.Of(node, m.cfg.Drivers.Name()) // hacontroller reports an unreadable one

	fenced := sets.Set[volume.Handle]{}
	for _, held := range h.Record.Volumes {
		mayHaveBeenFenced := h.Rebooted && !m.tracker.attached.Has(volume.Key{Handle: held.Handle, Node: name})
		if held.Fenced || mayHaveBeenFenced {
			fenced.Insert(held.Handle)
		}
	}
	return fenced
}

// reportOf parses the node monitor's report. A missing report is empty.
func reportOf(driver string, csiNode *storagev1.CSINode) (volume.NodeReport, error) {
	value, ok := csiNode.Annotations[volume.NodeReportKey(driver)]
	if !ok {
		return volume.NodeReport{}, nil
	}
	return volume.ParseNodeReport(value)
}

func (m *Monitor) reportReadings(report volume.NodeReport, node string, now time.Time) (readings []volume.Reading) {
	pods := sync.OnceValue(func() map[types.UID]*v1.Pod { return kube.ByUID(m.listers.podsByNode(node)) })

	for _, r := range report.Volumes {
		var conditions []volume.Condition
		if r.Condition != nil {
			conditions = []volume.Condition{*r.Condition}
			if r.Condition.Kind == volume.Abnormal && m.cfg.LegacyAbnormal == LegacyFailover {
				conditions[0].Kind = volume.Inaccessible
			}
		}

		for _, handle := range r.Handles {
			if mount, isNFS := kube.ParseNFSMount(m.cfg.Drivers, handle); isNFS {
				// A PersistentVolume may have the name of an inline volume, whose failure must not move its pods. The pod of a
				// mount that has recovered may be gone.
				pod := pods()[mount.Pod]
				isOfVolume := pod != nil && mount.InlineSource(pod) == nil
				if r.Condition != nil && !isOfVolume {
					continue
				}
				handle = mount.VolumeHandle(m.cfg.Drivers)
			}

			readings = append(readings, volume.Reading{
				Key: volume.Key{Handle: handle, Node: node}, Source: volume.SourceNodeMonitor, Conditions: conditions, Started: now,
				Spread: report.Interval.Duration + reportDelay,
			})
		}
	}
	return mergeReadings(readings)
}

// checkReports unconfirms reports that are no longer renewed: the node monitor has stopped, and the
// failure may have ended.
func (m *Monitor) checkReports(now time.Time) {
	for o := range m.tracker.byOrigin {
		if o.source != volume.SourceNodeMonitor {
			continue
		}

		switch {
		case !m.reports.fresh(o.object, now):
			m.tracker.unconfirm(o, allItsFailures)
		case now.Sub(m.reports.nodes[o.object].at) > stallGrace:
			// A stall is acted on once it has lasted. One that is no longer reported may have ended long ago.
			m.tracker.unconfirm(o, onlyItsStalls)
		}
	}
}

// outdateReport stops relying on a node monitor's report until it is renewed. It is about the mounts of an earlier
// boot, and would get a pod evicted as soon as its new mount works.
func (m *Monitor) outdateReport(node string) {
	m.reports.outdate(node)
	m.tracker.unconfirm(monitorOrigin(node), allItsFailures)
}

// stallOutdated reports whether a check would confirm a stall from a report that is too old for that.
// Each renewal of the node's Lease starts such a check.
func (m *Monitor) stallOutdated(c check, now time.Time) bool {
	return now.Sub(m.reports.nodes[c.node].at) > stallGrace && slices.ContainsFunc(c.keys, func(key volume.Key) bool {
		return m.tracker.byOrigin[c.origin].Has(key) && m.tracker.entries[key].observations[c.origin].stalled
	})
}

// readReport reads the report from the API server.
func (m *Monitor) readReport(ctx context.Context, node string) ([]volume.Reading, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	csiNode, err := m.cfg.Client.StorageV1().CSINodes().Get(ctx, node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading CSINode %s: %w", node, err)
	}

	report, err := reportOf(m.cfg.Drivers.Name(), csiNode)
	if err != nil {
		return nil, fmt.Errorf("reading CSINode %s: %w", node, err)
	}
	return m.reportReadings(report, node, m.cfg.Clock.Now()), nil
}

// Clean reports whether the node monitor found no trace of the volume on the node, for the hold that
// began at heldSince.
func (m *Monitor) Clean(handle volume.Handle, node string, heldSince time.Time) bool {
	csiNode, err := m.listers.csiNodes.Get(node)
	if err != nil {
		return false
	}

	report, err := reportOf(m.cfg.Drivers.Name(), csiNode)
	return err == nil && slices.ContainsFunc(report.Clean, func(c volume.CleanVolume) bool {
		// A report about an earlier hold must not release this one: the volume may have been mounted again since.
		return c.Handle == handle && c.HeldSince.Time.Equal(heldSince)
	})
}

const (
	// monitorCheckInterval is how often the node monitors are checked.
	monitorCheckInterval = 30 * time.Second
	// unmonitoredAfter is how long a node may lack its monitor without an event, as in a rollout.
	unmonitoredAfter = time.Minute
	// monitorContainer is the name that the chart gives the node monitor's container.
	monitorContainer = "ha-sidecar-node-monitor"
)

// checkMonitors counts the nodes with the driver whose node monitor does not work. They get an
// event only if some node has ever reported: otherwise the cluster does without node monitors.
func (m *Monitor) checkMonitors(now time.Time) {
	csiNodes, _ := m.listers.csiNodes.List(labels.Everything()) // listers do not fail
	inUse := slices.ContainsFunc(csiNodes, m.hasReport)

	eventAt := map[string]time.Time{}
	silent := sets.New[string]()
	for _, csiNode := range csiNodes {
		if m.reports.expired(csiNode.Name, now) {
			silent.Insert(csiNode.Name)
		}
		why := m.whyUnmonitored(csiNode, silent.Has(csiNode.Name))
		if why == "" {
			continue
		}

		at := cmp.Or(m.unmonitored[csiNode.Name], now.Add(unmonitoredAfter))
		switch {
		case !inUse:
			at = time.Time{}
		case !now.Before(at) && m.cfg.Recorder != nil:
			at = now.Add(events.RepeatAfter)
			m.cfg.Recorder.Eventf(kube.NodeReference(csiNode.Name), v1.EventTypeWarning, EventNotMonitored,
				"Volumes of %s are not monitored on this node: %s. Check the log of container %s, and restart it.", m.cfg.Drivers, why, monitorContainer)
		}
		eventAt[csiNode.Name] = at
	}

	m.unmonitored = eventAt
	m.silent.Store(&silent)
	m.metrics.unmonitored.Set(float64(len(eventAt)))
}

func (m *Monitor) hasReport(csiNode *storagev1.CSINode) bool {
	return csiNode.Annotations[volume.NodeReportKey(m.cfg.Drivers.Name())] != ""
}

// LacksNodeMonitors reports whether nodes run the driver, and no node monitor has ever reported on any node.
func (m *Monitor) LacksNodeMonitors() bool {
	csiNodes, _ := m.listers.csiNodes.List(labels.Everything()) // listers do not fail
	return slices.ContainsFunc(csiNodes, m.needsMonitor) && !slices.ContainsFunc(csiNodes, m.hasReport)
}

// needsMonitor reports whether a node can mount the drivers' volumes. csiNode may be nil.
func (m *Monitor) needsMonitor(csiNode *storagev1.CSINode) bool {
	return csiNode != nil && kube.CanMountAny(csiNode, m.cfg.Drivers, m.listers.hasNFSVolumes())
}

// Unmonitored says why no node monitor checks the volumes on a node with the driver, or returns "".
func (m *Monitor) Unmonitored(node string) string {
	csiNode, _ := m.listers.csiNodes.Get(node) // nil if it is missing
	return m.whyUnmonitored(csiNode, ptr.Deref(m.silent.Load(), nil).Has(node))
}

// whyUnmonitored is empty if the node's monitor works or is not needed. An idle monitor writes nothing,
// so its container's readiness serves as the heartbeat.
func (m *Monitor) whyUnmonitored(csiNode *storagev1.CSINode, silent bool) string {
	if !m.needsMonitor(csiNode) {
		return ""
	}

	report, err := reportOf(m.cfg.Drivers.Name(), csiNode)
	failing := slices.ContainsFunc(report.Volumes, func(r volume.VolumeReport) bool { return r.Condition != nil })
	switch {
	case err != nil:
		return "the node monitor's report cannot be read"
	case report.Time.IsZero():
		return "no node monitor has reported"
	case failing && silent:
		return "the node monitor does not renew its report"
	case report.Pod == "":
		return ""
	}

	namespace, name, _ := strings.Cut(report.Pod, "/")
	pod, err := m.listers.pods.Pods(namespace).Get(name)
	switch {
	case err != nil:
		return "the node monitor's pod is gone, and no other has reported"
	case slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.Name == monitorContainer && !s.Ready }):
		return "the node monitor in pod " + report.Pod + " is not ready"
	}
	return ""
}
