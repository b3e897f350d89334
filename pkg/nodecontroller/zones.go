package nodecontroller

import (
	"time"

	"golang.org/x/time/rate"
	v1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/topology"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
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
	// pausedAt is the last time that no zone had a Ready node, or the API server was unavailable.
	pausedAt time.Time
}

// zoneCount is how many nodes of a zone are Ready, and how many not.
type zoneCount struct{ ready, failed int }

func countZones(nodes []v1.Node) map[string]zoneCount {
	counts := map[string]zoneCount{}
	for i := range nodes {
		if _, excluded := nodes[i].Labels[labelExcludeDisruption]; excluded {
			continue
		}
		zone := topology.GetZoneKey(&nodes[i])
		count := counts[zone]
		if kube.NodeReady(&nodes[i]) {
			count.ready++
		} else {
			count.failed++
		}
		counts[zone] = count
	}
	return counts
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
	case c.ready == 0 || c.failed <= 2 || float64(c.failed)/float64(all) < disruptedShare:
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
