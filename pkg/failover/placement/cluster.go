// Package placement answers whether a node can run a pod, by the hard filters
// that the default scheduler applies to such a pod. It changes nothing, and
// scores do not matter here.
//
// A pod that is bound to a node is judged as its successor: it does not count on
// the node that it leaves. Pods that must run on one node are judged together,
// and pods that leave for other nodes at the same time count there.
//
// Not known are the scheduler's configuration (added node affinity, default
// spread constraints, extenders), other schedulers, dynamic resource claims and
// storage classes. Unchecked names what of that concerns a pod.
package placement

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// Objects reads a cluster. Its answers stay the same for as long as a Cluster
// uses them. They belong to a cache: nobody changes them. What does not exist is
// nil.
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

// Cluster remembers what it has worked out about the objects. It is not safe for
// concurrent use.
type Cluster struct {
	objects Objects
	nodes   map[string]*v1.Node
	infos   map[*v1.Pod]*podInfo
}

// New makes a Cluster of the objects.
func New(objects Objects) *Cluster {
	return &Cluster{objects: objects, nodes: objects.Nodes(), infos: map[*v1.Pod]*podInfo{}}
}

// podInfo is what a pod on a node means for others.
type podInfo struct {
	pod *v1.Pod
	// requests are nil where the containers' add up to them; see request.
	requests amounts
	ports    []v1.ContainerPort
	// repels are the terms of its required anti-affinity.
	repels []term
	// volumes are those that count for a driver's limit; see volumesOf.
	volumes map[volumeID]bool
	// elsewhere is true for the successor of a pod that leaves its node.
	elsewhere bool
}

func (c *Cluster) info(pod *v1.Pod) *podInfo {
	info, ok := c.infos[pod]
	if !ok {
		info = &podInfo{pod: pod, ports: hostPorts(pod), repels: terms(pod, antiAffinity(pod))}
		if !plain(pod) {
			info.requests = requests(pod, true)
		}
		c.infos[pod] = info
	}
	return info
}

// successor is what the pod means where its successor runs: that one has none of
// the resources that the pod was given or keeps beyond its spec.
func (c *Cluster) successor(pod *v1.Pod) *podInfo {
	info := *c.info(pod)
	info.requests, info.volumes, info.elsewhere = requests(pod, false), nil, true
	return &info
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

// Move is a pod that leaves its node for another one.
type Move struct {
	Pod *v1.Pod
	To  string
}

// Group are pods that must run on one node.
type Group struct {
	c       *Cluster
	members []*member
	// left are the pods that do not count any more where they are bound.
	left map[types.UID]bool
	// arrived are the pods of the moves, by the node they go to.
	arrived map[string][]*podInfo
}

// member is a pod that looks for a node, and what its requirements amount to in
// this cluster. What needs more than the node itself is worked out on demand.
type member struct {
	*podInfo
	g        *Group
	selector nodeaffinity.RequiredNodeAffinity
	features []string
	claims   []claim
	// needs are the terms of its required affinity.
	needs   []term
	near    tally
	apart   tally
	spreads []*spread
}

// Group prepares the question where pods can run together, in this order, after
// the moves. What they occupy now is free by then.
func (c *Cluster) Group(pods []*v1.Pod, moves []Move) *Group {
	g := &Group{c: c, left: map[types.UID]bool{}, arrived: map[string][]*podInfo{}}
	for _, pod := range pods {
		g.left[pod.UID] = true
	}
	for _, move := range moves {
		if !g.left[move.Pod.UID] {
			g.left[move.Pod.UID] = true
			g.arrived[move.To] = append(g.arrived[move.To], c.successor(move.Pod))
		}
	}
	for _, pod := range pods {
		g.members = append(g.members, &member{
			podInfo: c.successor(pod), g: g, selector: nodeaffinity.GetRequiredNodeAffinity(pod),
			features: c.featuresOf(pod), claims: c.claimsOf(pod), needs: terms(pod, affinity(pod)), spreads: spreadsOf(pod),
		})
	}
	return g
}

// seat is a node as a member finds it.
type seat struct {
	node *v1.Node
	pods []*podInfo
	// came and went are how the pods differ from what the Group knows of the
	// cluster: members that are there already, and pods that are preempted.
	came, went []*podInfo
}

// Misfit says why the pods cannot all run on the node, to be put behind the
// node's name. It is empty if they can.
func (g *Group) Misfit(node string) string {
	s := &seat{node: g.c.nodes[node]}
	if s.node == nil {
		return "does not exist"
	}
	for _, m := range g.members {
		if why := m.filterNode(s.node); why != "" {
			return why
		}
	}
	for _, pod := range g.c.objects.PodsOn(node) {
		if occupies(pod) && !g.left[pod.UID] {
			s.pods = append(s.pods, g.c.info(pod))
		}
	}
	s.pods = append(s.pods, g.arrived[node]...)
	for _, m := range g.members {
		why, final := m.crowded(s)
		if why != "" && !final && s.preempt(m.pod) {
			why, _ = m.crowded(s)
		}
		if why != "" {
			return why
		}
		s.pods, s.came = append(s.pods, m.podInfo), append(s.came, m.podInfo)
	}
	return ""
}

// crowded applies what depends on other pods. The order matters: for a pod that only
// lacks the company that it needs, the scheduler preempts none.
func (m *member) crowded(s *seat) (why string, final bool) {
	for _, check := range []func(*seat) string{m.portTaken, m.short, m.inUse, m.overLimit, m.uneven} {
		if why := check(s); why != "" {
			return why, false
		}
	}
	if why := m.lonely(s); why != "" {
		return why, true
	}
	return m.repelled(s), false
}

// preempt takes away the pods that the scheduler would delete for this one, and
// reports whether there are any. Disruption budgets do not prevent it: the
// scheduler only prefers pods without.
func (s *seat) preempt(pod *v1.Pod) bool {
	if pod.Spec.PreemptionPolicy != nil && *pod.Spec.PreemptionPolicy == v1.PreemptNever {
		return false
	}
	var stay []*podInfo
	before := len(s.went)
	for i, other := range s.pods {
		member := i >= len(s.pods)-len(s.came)
		if !member && schedulinghelpers.PodPriority(other.pod) < schedulinghelpers.PodPriority(pod) {
			s.went = append(s.went, other)
			continue
		}
		stay = append(stay, other)
	}
	s.pods = stay
	return len(s.went) > before
}

// each yields the pods of the namespaces with their nodes, as they are after the
// moves.
func (g *Group) each(namespaces map[string]bool, yield func(*v1.Pod, *v1.Node)) {
	for ns := range namespaces {
		for _, pod := range g.c.objects.PodsIn(ns) {
			if node := g.c.nodes[pod.Spec.NodeName]; node != nil && occupies(pod) && !g.left[pod.UID] {
				yield(pod, node)
			}
		}
	}
	for name, infos := range g.arrived {
		for _, info := range infos {
			if node := g.c.nodes[name]; node != nil && namespaces[info.pod.Namespace] {
				yield(info.pod, node)
			}
		}
	}
}

// name is how messages name a pod.
func name(pod *v1.Pod) string { return pod.Namespace + "/" + pod.Name }

// first returns the name that sorts first of the pods for which match is true,
// so that a message does not depend on the order of a cache.
func first(infos []*podInfo, match func(*podInfo) bool) string {
	found := ""
	for _, info := range infos {
		if match(info) && (found == "" || name(info.pod) < found) {
			found = name(info.pod)
		}
	}
	return found
}

// Unchecked names what decides on the pod's node and is not known here.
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
