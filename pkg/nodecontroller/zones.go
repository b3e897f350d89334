package nodecontroller

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	v1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/topology"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// How many nodes of a zone may lose their pods, per second.
const (
	evictionRate rate.Limit = 0.1
	// disruptedEvictionRate applies to a large zone in which most nodes fail. A small zone stops evicting.
	disruptedEvictionRate rate.Limit = 0.01
)

const (
	largeZone      = 50
	disruptedShare = 0.55

	// labelExcludeDisruption excludes a node from its zone's count.
	labelExcludeDisruption = "node.kubernetes.io/exclude-disruption"
)

// zones limit how many nodes lose their pods.
type zones struct {
	limiters map[string]*rate.Limiter
	// pausedAt is the last time that the API server was unavailable.
	pausedAt time.Time
}

// zoneCount is how many nodes of a zone are Ready, and how many not.
type zoneCount struct{ ready, failed int }

// countZones counts the nodes that can take the pods of a node with the tolerated taints, or could before
// they failed.
func countZones(nodes []v1.Node, tolerated []string) map[string]zoneCount {
	counts := map[string]zoneCount{}
	for i := range nodes {
		if excluded(&nodes[i]) || !takesPods(&nodes[i], tolerated) {
			continue
		}
		zone := topology.GetZoneKey(&nodes[i])
		count := counts[zone]
		if nodestate.Reported(&nodes[i]).Ready() {
			count.ready++
		} else {
			count.failed++
		}
		counts[zone] = count
	}
	return counts
}

// excluded reads the label as Kubernetes does, by its presence, unless its value means no.
func excluded(node *v1.Node) bool {
	value, ok := node.Labels[labelExcludeDisruption]
	return ok && !slices.Contains([]string{"false", "no", "off", "0"}, strings.ToLower(value))
}

// takesPods reports whether a node accepts pods with no other tolerations. A failed node is judged without
// the taints of its failure.
func takesPods(node *v1.Node, tolerated []string) bool {
	ready := nodestate.Reported(node).Ready()
	if ready && node.Spec.Unschedulable {
		return false
	}
	return !slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool {
		ofItsFailure := !ready && transient(t)
		repels := t.Effect != v1.TaintEffectPreferNoSchedule && !ofItsFailure
		return repels && !slices.Contains(tolerated, t.ToString())
	})
}

// lastingTaints are the taints that the pods of a node are taken to tolerate.
func lastingTaints(node *v1.Node) (taints []string) {
	for _, t := range node.Spec.Taints {
		if !transient(t) {
			taints = append(taints, t.ToString())
		}
	}
	return taints
}

// transient reports whether a taint describes the node's state, as opposed to its purpose.
func transient(t v1.Taint) bool {
	ofKubernetes := strings.HasPrefix(t.Key, "node.kubernetes.io/") || strings.HasPrefix(t.Key, "node.cloudprovider.kubernetes.io/")
	return ofKubernetes || hold.IsKey(t.Key)
}

// allDisrupted reports whether no zone has a Ready node.
func allDisrupted(counts map[string]zoneCount) bool {
	for _, count := range counts {
		if count.ready > 0 {
			return false
		}
	}
	return len(counts) > 0
}

// limit is how many nodes of the zone may lose their pods, per second. A zone without
// any Ready node has lost its power or its network, and other zones can run its pods.
func (c zoneCount) limit() rate.Limit {
	all := c.ready + c.failed
	switch {
	case c.ready == 0, c.failed <= 2, float64(c.failed)/float64(all) < disruptedShare:
		return evictionRate
	case all > largeZone:
		return disruptedEvictionRate
	default:
		return 0
	}
}

// admit reports whether one more node of the zone may lose its pods now.
func (z *zones) admit(zone string, limit rate.Limit, now time.Time) bool {
	if limit == 0 {
		return false
	}
	if z.limiters == nil {
		z.limiters = map[string]*rate.Limiter{}
	}
	if z.limiters[zone] == nil {
		z.limiters[zone] = rate.NewLimiter(limit, 1)
	}
	z.limiters[zone].SetLimitAt(now, limit)
	return z.limiters[zone].AllowN(now, 1)
}
