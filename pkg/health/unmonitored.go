package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/events"
	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// monitorsEvery is how often the node monitors are checked.
	monitorsEvery = 30 * time.Second
	// unmonitoredAfter is how long a node may lack its monitor without an event, as in a rollout.
	unmonitoredAfter = time.Minute
	// monitorContainer is the name that the chart gives the node monitor's container.
	monitorContainer = "ha-sidecar-node-monitor"
)

// checkMonitors counts the nodes with the driver whose node monitor does not work. They get an
// event only if some node has ever reported: otherwise the cluster does without node monitors.
func (m *Monitor) checkMonitors(now time.Time) {
	csiNodes, _ := m.look.csiNodes.List(labels.Everything()) // a cache has no errors
	inUse := slices.ContainsFunc(csiNodes, func(n *storagev1.CSINode) bool {
		return n.Annotations[volume.NodeReportKey(m.cfg.DriverName)] != ""
	})
	eventAt := map[string]time.Time{}
	for _, csiNode := range csiNodes {
		why := m.whyUnmonitored(csiNode, now)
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
				"Volumes of %s are not monitored on this node: %s. Check the log of container %s, and restart it.", m.cfg.DriverName, why, monitorContainer)
		}
		eventAt[csiNode.Name] = at
	}
	m.unmonitored = eventAt
	m.metrics.unmonitored.Set(float64(len(eventAt)))
}

// whyUnmonitored is empty for a node whose monitor works, or that needs none. A monitor at rest
// writes nothing, so the kubelet's probes of its container stand in for a heartbeat.
func (m *Monitor) whyUnmonitored(csiNode *storagev1.CSINode, now time.Time) string {
	if !slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == m.cfg.DriverName }) {
		return ""
	}
	report, err := reportOf(m.cfg.DriverName, csiNode)
	failing := slices.ContainsFunc(report.Volumes, func(r volume.VolumeReport) bool { return r.Condition != nil })
	switch {
	case err != nil:
		return "the node monitor's report cannot be read"
	case report.Time.IsZero():
		return "no node monitor has reported"
	case failing && m.reports.silent(csiNode.Name, now):
		return "the node monitor does not renew its report"
	case report.Pod == "":
		return ""
	}
	namespace, name, _ := strings.Cut(report.Pod, "/")
	pod, err := m.look.pods.Pods(namespace).Get(name)
	switch {
	case err != nil:
		return "the node monitor's pod is gone, and no other has reported"
	case slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.Name == monitorContainer && !s.Ready }):
		return "the node monitor in pod " + report.Pod + " is not ready"
	}
	return ""
}
