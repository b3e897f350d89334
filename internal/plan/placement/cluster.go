// Package placement checks whether a node can run a pod, using the default scheduler's filters. Failover asks it before
// it removes a pod, so that no pod is stopped whose successor would stay Pending. It changes nothing and does not score
// nodes.
//
// New wraps the cluster's objects. Cluster.Group takes the pods that need one node, and Group.Misfit runs the filters
// for them on one node: first those of the node alone, then those that depend on its other pods.
//
// A pod that is bound to a node is checked as its successor, and does not count on the node that it
// leaves. Pods that need the same node are checked together. Pods that move at the same time count on
// their destinations.
//
// The package does not know the scheduler's configuration (added node affinity, default spread
// constraints, extenders), other schedulers, dynamic resource claims or storage classes. Unchecked
// lists which of these affect a pod.
package placement

import (
	"cmp"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// Objects gives access to a cluster's objects. Results must not change while a Cluster uses them, and
// must not be modified. A missing object is nil.
type Objects interface {
	Nodes() map[string]*v1.Node
	Namespaces() map[string]*v1.Namespace
	CSINode(node string) *storagev1.CSINode
	CSIDriver(name string) *storagev1.CSIDriver
	Claim(key types.NamespacedName) *v1.PersistentVolumeClaim
	Volume(name string) *v1.PersistentVolume
	// AttachmentsOn lists the VolumeAttachments of all drivers for a node.
	AttachmentsOn(node string) []*storagev1.VolumeAttachment
	// PodsOn lists the pods that are bound to a node.
	PodsOn(node string) []*v1.Pod
	PodsIn(namespace string) []*v1.Pod
	// PodsRepelling lists the pods for which Repels is true.
	PodsRepelling() []*v1.Pod
}

// Cluster caches values that are derived from the objects. It is not safe for concurrent use.
type Cluster struct {
	objects Objects
	nodes   map[string]*v1.Node
	infos   map[*v1.Pod]*podInfo
	// successors caches the successors of the pods that were last placed. The pods of one node are placed many times over.
	successors map[*v1.Pod]*successor
	// labelled has the sorted names of the nodes, by key and value of a label.
	labelled map[string]map[string][]string
	// before138 is the result of isBefore138, or nil until it is needed.
	before138 *bool
}

// New makes a Cluster of the objects.
func New(objects Objects) *Cluster {
	return &Cluster{
		objects: objects, nodes: objects.Nodes(), infos: map[*v1.Pod]*podInfo{},
		successors: map[*v1.Pod]*successor{}, labelled: map[string]map[string][]string{},
	}
}

// podInfo describes how a pod affects other pods on its node.
type podInfo struct {
	pod *v1.Pod
	// requests is nil if it is just the sum of the containers' requests; see request.
	requests          amounts
	ports             []v1.ContainerPort
	antiAffinityTerms []term
	// volumes are those that count for a driver's limit; see volumesOf.
	volumes map[volumeID]bool
	// isSuccessor is true for the successor of a pod that leaves its node.
	isSuccessor bool
}

func (c *Cluster) info(pod *v1.Pod) *podInfo {
	info, ok := c.infos[pod]
	if !ok {
		info = &podInfo{pod: pod, ports: hostPorts(pod), antiAffinityTerms: terms(pod, antiAffinity(pod))}
		if !onlyContainerRequests(pod) {
			info.requests = requests(pod, onItsNode)
		}
		c.infos[pod] = info
	}
	return info
}

// successor is a pod's replacement, which gets only the resources in the spec, with its parsed requirements.
type successor struct {
	*podInfo
	selector      nodeaffinity.RequiredNodeAffinity
	features      []string
	claims        []claim
	affinityTerms []term
}

// maxSuccessors bounds the memory of a Cluster in which all pods are placed.
const maxSuccessors = 2000

func (c *Cluster) successorOf(pod *v1.Pod) *successor {
	s := c.successors[pod]
	if s == nil {
		info := *c.info(pod)
		info.pod = withoutMigrationSelectors(pod)
		info.requests = requests(pod, onNewNode)
		info.volumes = nil
		info.isSuccessor = true

		s = &successor{
			podInfo: &info, selector: nodeaffinity.GetRequiredNodeAffinity(info.pod),
			features: c.featuresOf(pod), claims: c.claimsOf(pod), affinityTerms: terms(pod, affinity(pod)),
		}

		if len(c.successors) >= maxSuccessors {
			clear(c.successors)
		}
		c.successors[pod] = s
	}
	return s
}

func (c *Cluster) namespaceLabels(name string) labels.Set {
	if ns := c.objects.Namespaces()[name]; ns != nil {
		return ns.Labels
	}
	return nil
}

// occupies reports whether the pod takes part in scheduling on a node.
func occupies(pod *v1.Pod) bool {
	return pod.Spec.NodeName != "" && pod.Status.Phase != v1.PodSucceeded && pod.Status.Phase != v1.PodFailed
}

// Group is a set of pods that must run on the same node.
type Group struct {
	c       *Cluster
	members []*member
	// isMember has the UIDs of the members. An earlier move of such a pod does not count.
	isMember map[types.UID]bool
	moves    *Moves
	// named has the namespace of each pod that Misfit has named as an obstacle.
	named []string
}

// NamedNamespaces returns the namespaces of the other pods that the results of Misfit have named so far.
func (g *Group) NamedNamespaces() []string { return g.named }

// hasLeft reports whether a pod no longer counts on its current node.
func (g *Group) hasLeft(pod *v1.Pod) bool { return g.isMember[pod.UID] || g.moves.left[pod.UID] }

func (g *Group) arrivalsOn(node string) []*podInfo {
	arrived := g.moves.arrived[node]
	if !slices.ContainsFunc(g.members, func(m *member) bool { return g.moves.left[m.pod.UID] }) {
		return arrived
	}
	return slices.DeleteFunc(slices.Clone(arrived), func(info *podInfo) bool { return g.isMember[info.pod.UID] })
}

// eachArrival yields the successors of some moves with their nodes.
func (g *Group) eachArrival(moves []move, yield func(*podInfo, *v1.Node)) {
	for _, m := range moves {
		if node := g.c.nodes[m.to]; node != nil && !g.isMember[m.pod.UID] {
			yield(m.podInfo, node)
		}
	}
}

// member is a pod that needs a node. Counts across the cluster are computed on demand.
type member struct {
	*successor
	g              *Group
	affinityCounts domainCounts
	conflictCounts domainCounts
	spreads        []*spread
}

// Group prepares to place pods on one node, in the given order and after the moves. The resources that they use now
// count as free. moves may be nil, and must not change while the Group is used.
func (c *Cluster) Group(pods []*v1.Pod, moves *Moves) *Group {
	g := &Group{c: c, isMember: make(map[types.UID]bool, len(pods)), moves: cmp.Or(moves, &Moves{})}
	for _, pod := range pods {
		g.isMember[pod.UID] = true
		g.members = append(g.members, &member{successor: c.successorOf(pod), g: g, spreads: spreadsOf(pod)})
	}
	return g
}

// nodeState is a candidate node with the pods that a member would find there.
type nodeState struct {
	node *v1.Node
	pods []*podInfo
	// added and preempted correct the Group's counts: members that were already placed here, and pods that
	// they preempt.
	added, preempted []*podInfo
}

// Misfit returns why the pods cannot all run on the node, or "" if they can. The text is written to
// follow the node's name.
func (g *Group) Misfit(node string) string {
	s := &nodeState{node: g.c.nodes[node]}
	if s.node == nil {
		return "does not exist"
	}

	for _, m := range g.members {
		if why := m.filterNode(s.node); why != "" {
			return why
		}
	}

	there := g.c.objects.PodsOn(node)
	arrived := g.arrivalsOn(node)
	s.pods = make([]*podInfo, 0, len(there)+len(arrived)+len(g.members))
	for _, pod := range there {
		if occupies(pod) && !g.hasLeft(pod) {
			s.pods = append(s.pods, g.c.info(pod))
		}
	}
	s.pods = append(s.pods, arrived...)

	for _, m := range g.members {
		why, final := m.filterPods(s)
		if why != "" && !final && s.preempt(m.pod) {
			why, _ = m.filterPods(s)
		}
		if why != "" {
			return why
		}
		s.pods = append(s.pods, m.podInfo)
		s.added = append(s.added, m.podInfo)
	}

	return ""
}

// filterPods applies the filters that depend on other pods. final means that preemption cannot help.
// The order matters: the scheduler does not preempt for a pod that only fails its pod affinity.
func (m *member) filterPods(s *nodeState) (why string, final bool) {
	for _, check := range []func(*nodeState) string{m.filterPorts, m.filterResources, m.filterVolumeConflicts, m.filterVolumeLimits, m.filterSpread} {
		if why := check(s); why != "" {
			return why, false
		}
	}

	if why := m.filterAffinity(s); why != "" {
		return why, true
	}
	return m.filterAntiAffinity(s), false
}

// preempt removes the pods that the scheduler would preempt for this one, and reports whether there
// were any. Disruption budgets are only a preference in preemption.
func (s *nodeState) preempt(pod *v1.Pod) bool {
	if pod.Spec.PreemptionPolicy != nil && *pod.Spec.PreemptionPolicy == v1.PreemptNever {
		return false
	}

	stay := s.pods[:0]
	before := len(s.preempted)
	for i, other := range s.pods {
		member := i >= len(s.pods)-len(s.added)
		if !member && schedulinghelpers.PodPriority(other.pod) < schedulinghelpers.PodPriority(pod) {
			s.preempted = append(s.preempted, other)
			continue
		}
		stay = append(stay, other)
	}

	s.pods = stay
	return len(s.preempted) > before
}

// eachPod yields the pods of the namespaces with their nodes, as they are after the
// moves.
func (g *Group) eachPod(namespaces map[string]bool, yield func(*v1.Pod, *v1.Node)) {
	for ns := range namespaces {
		for _, pod := range g.c.objects.PodsIn(ns) {
			if node := g.c.nodes[pod.Spec.NodeName]; node != nil && occupies(pod) && !g.hasLeft(pod) {
				yield(pod, node)
			}
		}
	}
	g.eachArrival(g.moves.all, func(info *podInfo, node *v1.Node) {
		if namespaces[info.pod.Namespace] {
			yield(info.pod, node)
		}
	})
}

func podName(pod *v1.Pod) string { return pod.Namespace + "/" + pod.Name }

// nameFirst returns the lowest name among the matching pods, so that messages do not depend on cache order. It notes
// that pod's namespace for NamedNamespaces.
func (g *Group) nameFirst(infos []*podInfo, match func(*podInfo) bool) string {
	var found, namespace string
	for _, info := range infos {
		if match(info) && sortsFirst(podName(info.pod), found) {
			found, namespace = podName(info.pod), info.pod.Namespace
		}
	}

	if found != "" {
		g.named = append(g.named, namespace)
	}
	return found
}

// sortsFirst reports whether name comes before the first one so far, which is empty if there is none.
func sortsFirst(name, first string) bool { return first == "" || name < first }

// Unchecked lists the pod's scheduling constraints that this package cannot evaluate.
func Unchecked(pod *v1.Pod) []string {
	var found []string
	if name := pod.Spec.SchedulerName; name != "" && name != v1.DefaultSchedulerName {
		found = append(found, fmt.Sprintf("scheduler %s may have rules of its own", name))
	}
	if len(pod.Spec.ResourceClaims) > 0 || pod.Status.ExtendedResourceClaimStatus != nil {
		found = append(found, "where its resource claims can be allocated")
	}
	if pod.Spec.SchedulingGroup != nil {
		found = append(found, "whether its scheduling group can be placed")
	}
	for i := range pod.Spec.Volumes {
		if vol := &pod.Spec.Volumes[i]; vol.Ephemeral != nil {
			found = append(found, "where ephemeral volume "+vol.Name+" can be made")
		}
	}
	return found
}
