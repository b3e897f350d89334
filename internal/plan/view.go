package plan

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// clusterView answers questions about a snapshot. Planning changes none of its answers.
type clusterView struct {
	Snapshot
	now     time.Time
	drivers volume.Drivers
	// nodeNames are in order.
	nodeNames  []string
	candidates candidates
	failed     sets.Set[string]
	// destroyed are the deleted Nodes whose machines can never run again.
	destroyed sets.Set[string]
	// verdicts omits those that are cleared, or left to a sidecar.
	verdicts   map[volume.Key]volume.Verdict
	pvByHandle map[volume.Handle][]*v1.PersistentVolume
	holds      map[string]hold.Hold
	// pending are the unscheduled pods that are not being deleted.
	pending []*podView
	// uncounted has the nodes that do not use up the limit.
	uncounted map[string]counting
	// storageUses memoizes usesOf.
	storageUses map[move.Storage]map[string]storageUse
	// assumed is nil except in a forecast.
	assumed *assumption
}

func newClusterView(s Snapshot, now time.Time) *clusterView {
	s.Cluster = s.cluster()
	c := &clusterView{
		Snapshot: s, now: now, drivers: s.Policy.Drivers, nodeNames: slices.Sorted(maps.Keys(s.Nodes)), failed: sets.New(s.Failed...),
		verdicts: worstVerdicts(s), pvByHandle: map[volume.Handle][]*v1.PersistentVolume{}, holds: map[string]hold.Hold{}, destroyed: findDestroyed(s),
		storageUses: map[move.Storage]map[string]storageUse{},
	}
	maps.DeleteFunc(c.verdicts, func(key volume.Key, _ volume.Verdict) bool { return isLeftToSidecar(c, key) })

	for _, name := range slices.Sorted(maps.Keys(s.Volumes)) {
		if handle, ok := handleOf(s.Volumes[name], c.drivers); ok {
			c.pvByHandle[handle] = append(c.pvByHandle[handle], s.Volumes[name])
		}
	}

	for name, node := range s.Nodes {
		if h := hold.Of(node, c.drivers.Name()); h.Tainted || len(h.Record.Volumes) > 0 {
			c.holds[name] = h
		}
	}

	for _, pod := range s.Pods[""] {
		if !kube.Finished(pod) && pod.DeletionTimestamp == nil {
			c.pending = append(c.pending, c.resolve(pod))
		}
	}

	slices.SortFunc(c.pending, comparePods)
	c.candidates = findCandidates(c)
	c.uncounted = findUncounted(c)
	return c
}

func findDestroyed(s Snapshot) sets.Set[string] {
	destroyed := sets.New[string]()
	for _, offer := range s.Fences {
		for _, name := range offer.Destroyed {
			if s.Nodes[name] == nil {
				destroyed.Insert(name)
			}
		}
	}
	return destroyed
}

// stateOf returns where a node stands.
func (c *clusterView) stateOf(name string) nodestate.State {
	if c.assumed.concerns(name) {
		return c.assumed.state
	}

	heartbeat := nodestate.LeaseRenewed
	if c.failed.Has(name) {
		heartbeat = nodestate.FailureConfirmed
	} else if _, overdue := slices.BinarySearch(c.Overdue, name); overdue {
		heartbeat = nodestate.LeaseExpired
	}

	if c.destroyed.Has(name) {
		return nodestate.OfDestroyed(heartbeat)
	}
	state := nodestate.Of(c.Nodes[name], heartbeat, c.trust())
	state.ReadsOff = c.Evidence.IsReadOff(name)
	_, state.ShowsLife = c.Evidence.Alive[name]
	return state
}

func (c *clusterView) isSilentAndOverdue(name string) bool {
	_, overdue := slices.BinarySearch(c.Overdue, name)
	return overdue && c.Evidence.IsSilent(name)
}

func (c *clusterView) trust() nodestate.Trust {
	return nodestate.Trust{Shutdown: c.Policy.TrustShutdown, Deletion: c.Policy.TrustNodeDeletion}
}

// driverNames lists the selected drivers that have a CSIDriver or a failing volume.
func (c *clusterView) driverNames() []string {
	if !c.drivers.IsCluster() {
		return []string{c.drivers.Name()}
	}
	names := sets.KeySet(c.CSIDrivers)
	for key := range c.verdicts {
		names.Insert(c.drivers.DriverOf(key.Handle))
	}
	return slices.DeleteFunc(sets.List(names), func(name string) bool { return !c.drivers.Has(name) })
}

// podsOn returns the pods that occupy a node, in order of their names.
func (c *clusterView) podsOn(name string) (pods []*podView) {
	responds := c.stateOf(name).Responds()
	for _, pod := range c.Pods[name] {
		if name == "" || pod.Spec.NodeName != name {
			continue
		}
		if !kube.Finished(pod) || lingers(c, pod, responds) {
			pods = append(pods, c.resolve(pod))
		}
	}

	slices.SortFunc(pods, comparePods)
	return pods
}

// attachmentsOn returns the driver's VolumeAttachments on a node, by PersistentVolume.
func (c *clusterView) attachmentsOn(name string) map[string]*storagev1.VolumeAttachment {
	attachments := map[string]*storagev1.VolumeAttachment{}
	for _, va := range c.Attachments[name] {
		source := va.Spec.Source.PersistentVolumeName
		if source == nil || va.Spec.NodeName != name {
			continue
		}
		if c.drivers.Has(va.Spec.Attacher) && c.attaches(va.Spec.Attacher) {
			attachments[*source] = va
		}
	}
	return attachments
}

// resolve looks up the claims of a pod.
func (c *clusterView) resolve(pod *v1.Pod) *podView {
	p := &podView{pod: pod}
	claims := kube.ClaimNames(pod)
	for i := range pod.Spec.Volumes {
		name := pod.Spec.Volumes[i].Name
		claim, ok := claims[name]
		if !ok {
			continue
		}

		u := use{claim: types.NamespacedName{Namespace: pod.Namespace, Name: claim}}
		u.Volume = name
		u.PV = c.reader().VolumeOf(c.Claims[u.claim])
		u.handle, u.Ours = handleOf(u.PV, c.drivers)
		u.Ours = u.Ours && !isLeftToSidecar(c, u.on(pod.Spec.NodeName))
		p.uses = append(p.uses, u)
	}
	return p
}

// attaches reports whether a driver's volumes have VolumeAttachments, which is the default.
func (c *clusterView) attaches(name string) bool {
	return kube.AttachRequired(c.CSIDrivers[name])
}

func (c *clusterView) isUnattached(handle volume.Handle) bool {
	return !c.attaches(c.drivers.DriverOf(handle))
}

func handleOf(pv *v1.PersistentVolume, drivers volume.Drivers) (volume.Handle, bool) {
	handle := drivers.HandleOf(kube.CSISource(pv))
	return handle, handle != ""
}
