package failover

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// nodePlan is the state of a node, and what should happen to it and its pods.
type nodePlan struct {
	name string
	// object is nil if the Node was deleted.
	object *v1.Node
	state  nodestate.State
	// subject has the facts about the node that choose the wording of a remedy.
	subject move.Subject
	// fences are the ones that this plan may use: either the storage fences, or the machine fence.
	fences []volume.FenceOffer

	// fallback is the plan with the machine fence, if the node has both kinds of fence. Otherwise it is nil.
	fallback *nodePlan
	// asIfOff is the plan in which the machine is off, if it is halted. Otherwise it is nil.
	asIfOff *nodePlan
	// storageRefusal is why the node's storage fence is not used. Only a fallback has one.
	storageRefusal move.Finding
	// pods are the pods that occupy the node, sorted by namespace and name.
	pods []*podView
	// down are the pods that ha-sidecar is responsible for, if the node has failed and their drivers are not paused.
	down []*v1.Pod
	// users has the pods that use each PersistentVolume, and attachments has its VolumeAttachment on the node. Both have
	// only the volumes of the watched drivers.
	users       map[string][]*podView
	attachments map[string]*storagev1.VolumeAttachment
	// vetoes are those of the node's pods. cutsOff is the one that keeps all pods from a fence of the whole node, or zero.
	vetoes  []move.Veto
	cutsOff move.Objection
	// wideFences has the drivers whose fence cuts the node off from all their volumes, as the network fence does.
	// wideClusters has the storage clusters of those volumes.
	wideFences, wideClusters sets.Set[string]
	// lostStorage is true if the node responds but has lost all volumes behind such a fence, which may then be used.
	lostStorage bool

	// writesAtRisk is a volume that could lose acknowledged writes if the machine were switched off, or nil.
	writesAtRisk *v1.PersistentVolume

	// moves are in the order in which they were planned.
	moves []*plannedMove

	// latest has the last move that was planned for each closure, by the closure's id.
	latest map[string]*plannedMove

	// order is what the power fence is asked to do with the machine, or zero.
	order move.MachineOrder
}

func newNodePlan(c *clusterView, name string, state nodestate.State, fences []volume.FenceOffer) *nodePlan {
	n := &nodePlan{
		name: name, object: c.Nodes[name], state: state, fences: fences,
		pods: c.podsOn(name), users: map[string][]*podView{}, attachments: c.attachmentsOn(name), latest: map[string]*plannedMove{},
	}
	n.joinOwnedPods(c)

	for _, p := range n.pods {
		if !n.needsMachineOff() {
			p.leaveToSidecars(c)
		}
		if n.state.Failed() && len(p.ownUses()) > 0 && isCovered(c, p) && checkDriverPauses(c, p.uses).Allow() {
			n.down = append(n.down, p.pod)
		}
		for _, u := range p.ownUses() {
			if users := n.users[u.PV.Name]; len(users) == 0 || users[len(users)-1] != p {
				n.users[u.PV.Name] = append(users, p)
			}
		}
	}

	n.wideFences, n.wideClusters = n.findWideFences(c)
	n.lostStorage = n.hasLostStorage(c)
	n.vetoes = n.findVetoes(c)
	n.cutsOff = n.findLastingVeto()
	n.chooseWays(c)

	n.subject = move.Subject{Node: name, Sidecar: !c.drivers.IsCluster(), NodeDeleted: n.state.Deleted()}
	if !n.state.Responds() && n.state.ShowsLife && n.isInMassFailure(c) {
		n.subject.Spared = "it still answers while several nodes fail, so its pods probably work"
	}

	n.writesAtRisk = n.findWritesAtRisk(c)
	n.subject.Spared = cmp.Or(move.DescribeLocalWrites(n.writesAtRisk), n.subject.Spared)
	n.subject = n.subject.WithVetoes(n.vetoes)
	return n
}

// isInMassFailure reports whether the last plan found a mass failure that concerns the node or one of its volumes.
func (n *nodePlan) isInMassFailure(c *clusterView) bool {
	for name := range n.users {
		if c.Memory.hasOpenBreaker(c.Volumes[name]) {
			return true
		}
	}
	return c.Memory.Machines.Open
}

func (n *nodePlan) isOff() bool      { return n.state.Phase() == nodestate.Off }
func (n *nodePlan) isCordoned() bool { return n.object != nil && n.object.Spec.Unschedulable }

// viewOf returns the plan's view of pod, which must run on this node.
func (n *nodePlan) viewOf(pod *v1.Pod) *podView {
	i, _ := slices.BinarySearchFunc(n.pods, &podView{pod: pod}, comparePods)
	return n.pods[i]
}

// facts returns what the rule needs to know about the node, for a move of some volumes.
func (n *nodePlan) facts(pvs ...*v1.PersistentVolume) move.Node {
	return move.Node{Responds: n.state.Responds(), Off: n.isOff(), Fence: n.scopeOf(pvs), LostStorage: n.lostStorage}
}

// moveOf returns the move of a closure, and adds it if there is none.
func (n *nodePlan) moveOf(cl *closure) (m *plannedMove, isNew bool) {
	known := n.latest[cl.id()]
	if known != nil && known.equals(cl) {
		return known, false
	}

	m = &plannedMove{closure: cl, request: cl.asRequest(), repeats: known != nil}
	n.moves = append(n.moves, m)
	n.latest[cl.id()] = m
	return m, true
}

// plannedMove is the decision about one closure: a set of pods and volumes that must leave the node together.
type plannedMove struct {
	*closure
	// cause is the failure for which the move was planned: the first among those of its volumes.
	cause failure

	// request describes the move to the limits.
	request budget.Request

	// names is the closure in its exported form, as pkg/hacontroller gets it.
	names Closure

	// findings are the results of the checks so far. The move may begin if none of them objects.
	findings move.Findings
	// repeats is true if an earlier move has some of its pods: a closure of pods that stay grows as more pods turn
	// out to have nowhere to go.
	repeats bool
	// ordersFence is true if the move has passed all checks, and waits only for its machine to be off.
	ordersFence bool
	// escalatesAt is when the storage fence times out and the machine fence follows, or zero.
	escalatesAt time.Time
	// next is the machine fence's move, once the escalation has reached it. It runs beside this one.
	next *plannedMove
}

func (m *plannedMove) note(findings move.Findings) { m.findings = m.findings.With(findings) }
func (m *plannedMove) isAllowed() bool             { return m.findings.Allow() }

// podView is a pod, the claims it uses, and what is decided about it.
type podView struct {
	pod  *v1.Pod
	uses []use
	// owner is the pod of this node that owns this one, and owned are the pods that this one owns. They are set only
	// while these pods must be fenced together.
	owner *podView
	owned []*podView

	// facts are the input of move.Choose for this pod.
	facts move.Pod

	// way says whether the pod is evicted, is fenced or stays. If it stays, objection says why.
	way       move.Way
	objection move.Objection
	// unknownFilesystem is true if a volume without attachments is not known to be a network share. The node monitor
	// may still find that it is one, which would let the pod move.
	unknownFilesystem bool
	// placed is true once the plan has looked for another node for the pod.
	placed bool
	// needsNewNode is true if no node can run the pod, and it leaves anyway so that an autoscaler adds one.
	needsNewNode bool
	// heldNode is the only node that could run the pod, if that node has a hold which may be released early.
	heldNode string
}

// use is a pod's volume that refers to a claim.
type use struct {
	move.Claim
	claim types.NamespacedName
	// handle identifies the volume. It is set only for a volume of a watched driver.
	handle volume.Handle
}

func (u use) on(node string) volume.Key { return volume.Key{Handle: u.handle, Node: node} }

func (p *podView) leaves() bool { return p.way != move.Stay }
func (p *podView) stays() bool  { return p.way == move.Stay }

func (p *podView) stay(code Code, detail string) {
	p.way = move.Stay
	p.objection = objection(code, detail)
}

func (p *podView) ref() PodRef {
	return PodRef{Namespace: p.pod.Namespace, Name: p.pod.Name, UID: p.pod.UID}
}

// ownUses are the uses of the driver's volumes.
func (p *podView) ownUses() []use {
	return slices.DeleteFunc(slices.Clone(p.uses), func(u use) bool { return !u.Ours })
}

func comparePods(a, b *podView) int {
	return cmp.Or(cmp.Compare(a.pod.Namespace, b.pod.Namespace), cmp.Compare(a.pod.Name, b.pod.Name))
}
