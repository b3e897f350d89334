package survey

import (
	"cmp"
	"slices"
	"strconv"

	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/report/outage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// maxPagingNamespaces bounds the series of the paging pods, and so the number of pages.
	maxPagingNamespaces = 20
	// otherNamespaces stands for the namespaces beyond that bound. It is not a valid name of a namespace.
	otherNamespaces = "_other"
	// maxTimedWorkloads bounds the series that one namespace can cause.
	maxTimedWorkloads = 100
)

// collector has series only while the process surveys, so that a standby adds nothing to a sum. Their labels are
// codes or names of namespaces, never free text.
type collector struct {
	metricset.Collector
	surveyor                                               *Surveyor
	held, pods, protected, unprotected, problems, duration *metrics.Desc
	down, paging, timed, reports, overdue, moved           *metrics.Desc
}

func newCollector(s *Surveyor) *collector {
	c := &collector{surveyor: s}
	c.held = c.Gauge("ha_sidecar_held_nodes", "Nodes that a hold keeps pods off.")
	c.pods = c.Gauge("ha_sidecar_stateful_pods", "Pods on nodes with a volume that this ha-sidecar watches, at the last survey.")
	c.protected = c.Gauge("ha_sidecar_protected_pods", "Pods that would be moved in a failure in the current mode, at the last survey.", "failure")
	c.unprotected = c.Gauge("ha_sidecar_unprotected_pods", "Pods that enforce would not move in a failure, at the last survey.", "failure", "reason")
	c.problems = c.Gauge("ha_sidecar_setup_problems", "Faults of the set-up, which ha-sidecar status explains.", "code")
	c.duration = c.Gauge("ha_sidecar_survey_duration_seconds", "How long the last survey of all pods took.")
	c.down = c.Gauge("ha_sidecar_pods_down", "Covered pods that are down for a cause outside their own program.", "blocked", "reason")
	c.paging = c.Gauge("ha_sidecar_paging_pods", "Pods that are down after a failure, and need a person or have been down for too long.", "pod_namespace", "reason")
	c.timed = c.Gauge("ha_sidecar_workload_down", "Pods of a workload that are down now. Prometheus times them for the critical alert.", "pod_namespace", "workload")
	c.reports = c.Gauge("ha_sidecar_reports_outages", "1 while this process reports the pods that are down.")
	c.overdue = c.Gauge("ha_sidecar_overdue_waits", "Waits of moves, holds and fences that have outlasted their deadline.", "reason")
	c.moved = c.Gauge("ha_sidecar_moved_volumes_last_hour", "Volumes whose pods were moved within the last hour.")
	return c
}

// namespaceLabels names the first namespaces that it is asked for. Asked in the order of their outages, it renames no
// alert that fires because of a later failure.
type namespaceLabels map[string]string

func (names namespaceLabels) of(namespace string) string {
	if len(names) < maxPagingNamespaces {
		names[namespace] = namespace
	}
	return cmp.Or(names[namespace], otherNamespaces)
}

// countPaging counts the outages that page, by namespace and reason.
func countPaging(outages []status.Outage) map[[2]string]int {
	outages = slices.DeleteFunc(slices.Clone(outages), func(o status.Outage) bool { return !o.Pages })
	slices.SortFunc(outages, func(a, b status.Outage) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Namespace, b.Namespace))
	})

	pods := map[[2]string]int{}
	names := namespaceLabels{}
	for _, o := range outages {
		pods[[2]string{names.of(o.Namespace), o.Reason}]++
	}
	return pods
}

// countTimed counts the pods that Prometheus times, by namespace and workload.
func countTimed(timed []outage.Timed) map[[2]string]int {
	slices.SortFunc(timed, func(a, b outage.Timed) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Workload, b.Workload))
	})

	pods := map[[2]string]int{}
	names := namespaceLabels{}
	inNamespace := map[string]int{}
	for _, pod := range timed {
		inNamespace[pod.Namespace]++
		if inNamespace[pod.Namespace] <= maxTimedWorkloads {
			pods[[2]string{names.of(pod.Namespace), pod.Workload}]++
		}
	}
	return pods
}

func (c *collector) collectDown(ch chan<- metrics.Metric, d down) {
	pods := map[[2]string]int{}
	for _, o := range d.outages {
		pods[[2]string{strconv.FormatBool(o.Blocked), o.Reason}]++
	}
	for labels, n := range pods {
		ch <- metricset.Sample(c.down, n, labels[:]...)
	}
	for labels, n := range countPaging(d.outages) {
		ch <- metricset.Sample(c.paging, n, labels[:]...)
	}
	for labels, n := range countTimed(d.timed) {
		ch <- metricset.Sample(c.timed, n, labels[:]...)
	}
	ch <- metricset.Sample(c.reports, 1)
	ch <- metricset.Sample(c.moved, c.surveyor.cfg.MovedLastHour())

	waits := map[string]int{}
	for _, w := range d.overdue() {
		waits[w.Reason]++
	}
	for reason, n := range waits {
		ch <- metricset.Sample(c.overdue, n, reason)
	}
}

// CollectWithStability implements metrics.StableCollector.
func (c *collector) CollectWithStability(ch chan<- metrics.Metric) {
	s := c.surveyor
	last := s.last.Load()
	if last == nil {
		if s.running.Load() { // the alerts must not wait for the first survey
			c.collectDown(ch, s.findDown())
		}
		return
	}

	send := func(desc *metrics.Desc, value int, labels ...string) {
		ch <- metricset.Sample(desc, value, labels...)
	}
	send(c.held, len(s.heldNodes()))

	d := s.findDown()
	protection := last.protection
	if pods, changed := d.unprotect(last.pods); changed {
		protection = s.count(pods)
	}
	c.collectDown(ch, d)

	watched := protection.DeadNode.Protected + protection.DeadNode.Observed
	for _, n := range protection.DeadNode.Blocked {
		watched += n
	}
	send(c.pods, watched)
	for failure, coverage := range map[status.Failure]status.Coverage{status.LostPath: protection.LostPath, status.DeadNode: protection.DeadNode} {
		send(c.protected, coverage.Protected, string(failure))
		for reason, n := range coverage.Blocked {
			send(c.unprotected, n, string(failure), reason)
		}
	}

	codes := map[string]int{}
	for _, p := range slices.Concat(s.cfg.Problems(), last.problems) {
		codes[p.Code]++
	}
	for code, n := range codes {
		send(c.problems, n, code)
	}

	ch <- metricset.Sample(c.duration, last.took.Seconds())
}
