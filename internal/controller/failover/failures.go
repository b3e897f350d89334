package failover

import (
	"cmp"
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-base/metrics"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/metricset"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	// moveShownFor is how long a move keeps the series of its namespace, and so its alert.
	moveShownFor = time.Hour
	// maxMovedNamespaces bounds those series. The further namespaces share otherNamespaces, which is no valid name.
	maxMovedNamespaces = 20
	otherNamespaces    = "_other"
)

// failureCollector shows which nodes are down, and where pods have moved. It reads the API objects at each scrape, so
// a new leader reports the same as the old one. The plan would not do: it forgets a node as soon as its pods have left,
// which is often before the next scrape.
type failureCollector struct {
	metricset.Collector
	controller          *Controller
	nodes, volumes      cache.Store
	nodesDown, lastMove *metrics.Desc
}

func newFailureCollector(controller *Controller) *failureCollector {
	core := controller.cfg.Informers.Core().V1()
	c := &failureCollector{controller: controller, nodes: core.Nodes().Informer().GetStore(), volumes: core.PersistentVolumes().Informer().GetStore()}
	c.nodesDown = c.Gauge("ha_sidecar_nodes_down", "Nodes that are not Ready, or whose failure is confirmed, whether or not they still have pods.")
	c.lastMove = c.Gauge("ha_sidecar_last_move_timestamp_seconds", "When the last move in a namespace ended, if that was within the last hour.", "pod_namespace")
	return c
}

// CollectWithStability implements metrics.StableCollector.
func (c *failureCollector) CollectWithStability(ch chan<- metrics.Metric) {
	if _, running := c.controller.current(); !running {
		return
	}

	ch <- metricset.Sample(c.nodesDown, c.countNodesDown())
	for namespace, ended := range boundNamespaces(c.findRecentMoves()) {
		ch <- metricset.Sample(c.lastMove, float64(ended.Unix()), namespace)
	}
}

func (c *failureCollector) countNodesDown() (down int) {
	// With a duration for --node-failure, a node may fail before Kubernetes changes its Ready condition.
	_, failed := c.controller.cfg.Health.VerdictsAndFailedNodes()

	for _, obj := range c.nodes.List() {
		node, isNode := obj.(*v1.Node)
		if !isNode {
			continue
		}

		if !nodestate.Reported(node).Ready() || slices.Contains(failed, node.Name) {
			down++
		}
	}
	return down
}

// findRecentMoves returns when the last move in each namespace ended, from the records on the PersistentVolumes.
func (c *failureCollector) findRecentMoves() map[string]time.Time {
	since := c.controller.cfg.Clock.Now().Add(-moveShownFor)
	ended := map[string]time.Time{}
	for _, obj := range c.volumes.List() {
		pv, isVolume := obj.(*v1.PersistentVolume)
		if !isVolume || pv.Spec.ClaimRef == nil || !c.movesPodsOf(pv) {
			continue
		}

		if m, _ := move.LastMoveOf(pv); m.Ended.After(since) {
			namespace := pv.Spec.ClaimRef.Namespace
			ended[namespace] = move.Latest(ended[namespace], m.Ended)
		}
	}
	return ended
}

// movesPodsOf is false for the volumes of another installation, which has its own alert.
func (c *failureCollector) movesPodsOf(pv *v1.PersistentVolume) bool {
	drivers := c.controller.cfg.Drivers
	source := kube.CSISource(pv)
	return source != nil && drivers.Has(source.Driver) && !drivers.HasSidecar(source.Driver)
}

// boundNamespaces names the namespaces with the oldest moves, so that a later move renames no alert that fires.
func boundNamespaces(ended map[string]time.Time) map[string]time.Time {
	oldestFirst := slices.SortedFunc(maps.Keys(ended), func(a, b string) int {
		return cmp.Or(ended[a].Compare(ended[b]), cmp.Compare(a, b))
	})

	bounded := map[string]time.Time{}
	for i, namespace := range oldestFirst {
		label := namespace
		if i >= maxMovedNamespaces {
			label = otherNamespaces
		}
		bounded[label] = ended[namespace]
	}
	return bounded
}
