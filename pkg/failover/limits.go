package failover

import (
	"maps"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// observe describes the cluster as the limits need it.
func observe(c *clusterView) budget.Observation {
	nodes, down := countDown(c)
	seen := budget.Observation{
		Now: c.now, Started: c.Started, Complete: c.Synced,
		Drivers: c.driverNames(), Nodes: nodes, Down: sets.List(down), JustReturned: countJustReturned(c), Excluded: findExcluded(c), Silent: c.Evidence.Silent,
		Lost: findLost(c, down), Unconfirmed: findUnconfirmed(c), StorageMayBeDown: findFailingStorage(c), Hanging: findHanging(c),
		Reconnecting: c.Evidence.Reconnecting,
		Present:      findPresent(c), DriverOf: c.drivers.DriverOf, StateOf: c.stateForLimits, UsersOf: userFinder(c),
	}

	for _, name := range slices.Sorted(maps.Keys(c.holds)) {
		if c.holds[name].Tainted && !isHeldOnlyForMounts(c, name) {
			seen.Held = append(seen.Held, name)
		}
	}
	return seen
}

// countDown counts the nodes with any covered driver that are meant to work, and returns those that are not Ready.
func countDown(c *clusterView) (nodes int, down sets.Set[string]) {
	down = sets.New[string]()
	for name := range c.Nodes {
		if kube.RunsDriver(c.CSINodes[name], c.drivers.Has) && c.counts(name) {
			nodes++
			if !c.stateOf(name).Ready() {
				down.Insert(name)
			}
		}
	}

	for key := range c.verdicts {
		switch state := c.stateOf(key.Node); {
		case !countsAsFailing(c, key), down.Has(key.Node), !state.Failed():
		case state.Deleted():
			// Without these, nodes that are deleted in a mass failure would make it look smaller.
			nodes++
			down.Insert(key.Node)
		default:
			down.Insert(key.Node)
		}
	}
	return nodes, down
}

// countJustReturned counts the nodes with any covered driver that have only just become Ready. The other nodes of their
// mass failure may be about to follow.
func countJustReturned(c *clusterView) (nodes int) {
	if len(c.Evidence.Alive) == 0 {
		return 0 // only the pods of such nodes wait for that
	}
	for name := range c.Nodes {
		state := c.stateOf(name)
		if state.Ready() && c.now.Sub(state.Since).Abs() < budget.ReturnWithin && kube.RunsDriver(c.CSINodes[name], c.drivers.Has) {
			nodes++
		}
	}
	return nodes
}

// findExcluded returns the excluded nodes that have a covered driver, in order.
func findExcluded(c *clusterView) (names []string) {
	for name, how := range c.uncounted {
		if how == excluded && kube.RunsDriver(c.CSINodes[name], c.drivers.Has) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// countsAsFailing reports whether a volume is inaccessible now. Suspect verdicts, recent stalls and failed mounts do not count.
func countsAsFailing(c *clusterView, key volume.Key) bool {
	f := c.failureOf(key)
	return f.isCurrent() && !f.ofMount && !f.isRecentStall(c.now) && c.counts(key.Node)
}

// findLost returns by driver the nodes that are up, and have lost a volume.
func findLost(c *clusterView, down sets.Set[string]) map[string][]string {
	lost := nodesByDriver{}
	for key := range c.verdicts {
		up := !down.Has(key.Node) && !c.stateOf(key.Node).Deleted()
		if up && countsAsFailing(c, key) {
			lost.add(c.drivers.DriverOf(key.Handle), key.Node)
		}
	}
	return lost
}

// findUnconfirmed returns by driver the nodes that will count as failing once their verdicts are confirmed, or their
// stalls last. In a storage outage that happens one by one, and the first node's pods must not move meanwhile.
func findUnconfirmed(c *clusterView) map[string][]string {
	nodes := nodesByDriver{}
	for key := range c.verdicts {
		f := c.failureOf(key)
		mayBeConfirmed := !f.confirmed && c.now.Sub(f.since) < c.Policy.StormWindow

		switch {
		case !f.reported, f.ofMount, c.stateOf(key.Node).Deleted(), !c.counts(key.Node):
		case mayBeConfirmed && f.ofNode:
			nodes.add(budget.AllDrivers, key.Node)
		case mayBeConfirmed, f.isRecentStall(c.now):
			nodes.add(c.drivers.DriverOf(key.Handle), key.Node)
		}
	}
	return nodes
}

// findHanging returns the drivers with a failure that an eviction may not end.
func findHanging(c *clusterView) sets.Set[string] {
	drivers := sets.New[string]()
	for key := range c.verdicts {
		if f := c.failureOf(key); f.reported && !f.past && c.counts(key.Node) && mayNeedFence(c, f) {
			drivers.Insert(c.drivers.DriverOf(key.Handle))
		}
	}
	return drivers
}

func mayNeedFence(c *clusterView, f failure) bool { return f.stalled || f.ofNode || isStuck(c, f.key) }

// nodesByDriver has sorted lists.
type nodesByDriver map[string][]string

func (n nodesByDriver) add(driver, node string) {
	if i, found := slices.BinarySearch(n[driver], node); !found {
		n[driver] = slices.Insert(n[driver], i, node)
	}
}

func findPresent(c *clusterView) sets.Set[types.UID] {
	present := sets.New[types.UID]()
	for node, pods := range c.Pods {
		for _, pod := range pods {
			present.Insert(pod.UID)
		}
		for _, va := range c.Attachments[node] {
			present.Insert(va.UID)
		}
	}
	return present
}

// userFinder returns a function that lists the pods, scheduled or not, that use one of some volumes.
func userFinder(c *clusterView) func([]volume.Handle) []budget.User {
	allPods := sync.OnceValue(func() []*podView {
		pods := slices.Clone(c.pending)
		for _, node := range c.nodeNames {
			pods = append(pods, c.podsOn(node)...)
		}
		return pods
	})
	return func(handles []volume.Handle) (users []budget.User) {
		for _, p := range allPods() {
			if slices.ContainsFunc(p.uses, func(u use) bool { return u.Ours && slices.Contains(handles, u.handle) }) {
				users = append(users, describeUser(c, p))
			}
		}
		return users
	}
}

// describeUser reports whether a pod's volumes fail. A verdict is about a volume on a node, and so may be about another pod.
func describeUser(c *clusterView, p *podView) budget.User {
	user := budget.User{Pod: p.pod}
	for _, u := range p.ownUses() {
		key := u.on(p.pod.Spec.NodeName)
		ownMountFails := c.isAdverse(key) && reportsCondition(p.pod, u.Volume)
		if ownMountFails || c.isAdverse(volume.Key{Handle: u.handle}) {
			return budget.User{Pod: p.pod, HasFailingVolume: true}
		}
		if c.isAdverse(key) {
			user.HasFailingVolume = true
			user.NodeFailsSince = move.Latest(user.NodeFailsSince, c.failureOf(key).since)
		}
	}
	return user
}

// reportsCondition reports whether a pod's own status has a health condition for one of its volumes.
func reportsCondition(pod *v1.Pod, name string) bool {
	return slices.ContainsFunc(pod.Status.VolumeHealth, func(h v1.PodVolumeHealth) bool { return h.Name == name && len(h.HealthConditions) > 0 })
}
