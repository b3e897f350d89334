package outage

import (
	"cmp"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
)

// Subjects returns a function that finds the facts about a node which choose the wording of a remedy. That function
// reads each node only once, so get a new one for each status report.
func (t *Tracker) Subjects() func(node string) move.Subject {
	subjects := map[string]move.Subject{}
	troubles := t.cfg.Failover.Plan()
	plane := sync.OnceValue(t.findControlPlane)
	local := sync.OnceValue(t.findLocalData)
	heartbeats := sync.OnceValue(t.findLastHeartbeats)
	cordoned := sync.OnceValue(t.findCordonedNodes)

	return func(node string) move.Subject {
		if _, known := subjects[node]; !known {
			s := t.subjectOf(node, troubles.Nodes[node], plane(), local)
			if s.Confirmable {
				_, heartbeat := t.stateOf(node)
				s.SilentTogether = countAround(heartbeats(), heartbeat)
			}
			if i := slices.IndexFunc(cordoned(), func(other string) bool { return other != node }); i >= 0 {
				s.OtherCordoned = cordoned()[i]
			}
			subjects[node] = s
		}
		return subjects[node]
	}
}

// subjectOf returns the facts about a node that choose the wording of a remedy. record is zero if failover has no plan
// for the node yet. Only that record has what the node has reported of its mounts.
func (t *Tracker) subjectOf(name string, record plan.Node, plane controlplane.Roles, local func() localdisks.Data) move.Subject {
	s := move.Subject{Node: name, Sidecar: !t.cfg.Drivers.IsCluster(), Veto: record.Subject.Veto, Precaution: record.Subject.Precaution}
	node, err := t.nodes.Get(name)
	if err != nil {
		s.NodeDeleted = name != ""
		if s.NodeDeleted {
			s = s.WithVetoes(t.reader.VetoesOn(t.allPodsOn(name), move.UnknownMounts))
		}
		return s
	}

	state, heartbeat := t.stateOf(name)
	silent := state.Unknown() && t.cfg.Clock.Since(heartbeat) > nodestate.RenewedWithin
	_, fits := nodestate.ConfirmationTaint(state.BootID)

	// Advise confirm-off only where the command would accept the node.
	s.Confirmable = silent && fits && !nodestate.DeclaresOff(node)

	_, s.NodePaused = kube.Paused(node)
	held := hold.Of(node, t.cfg.Drivers.Name())
	s.NodeCordoned = node.Spec.Unschedulable
	s.NodeHeld = held.Tainted
	s.NodeFenced = len(held.FencedThisBoot()) > 0

	// A user follows a remedy as it is written. It must not advise a stop or a reboot that costs etcd its quorum.
	s.Spared = cmp.Or(plane.WhyNeeded(name), record.Subject.Spared)
	s.FailedPeer = plane.FailedPeer(name)
	s.Undrainable = t.reader.FindUndrainable(t.podsOn(name))

	// Only a plan knows whether the machine has answered all along, and so has no writes of its own.
	if silent && record.Subject.Node == "" {
		s.Spared = cmp.Or(s.Spared, move.DescribeLocalWrites(t.reader.FindLocalWrites(t.podsOn(name), t.attachmentsOn(name))))
	}

	// On some platforms, a stop erases the machine's own disks, and the local PersistentVolumes with them.
	if silent && s.Spared == "" {
		s.Spared = t.findDataAtRisk(node, local)
	}

	// The taint out-of-service would make Kubernetes delete the pods that veto a fence too.
	if s.Confirmable {
		s = s.WithVetoes(t.reader.VetoesOn(t.allPodsOn(name), move.UnknownMounts))
		s.Loss = t.findLossOn(name)
	}
	return s
}

// findLossOn describes the first stateful pod of a node whose deletion would itself be the loss, or returns "".
func (t *Tracker) findLossOn(node string) string {
	var losses []string
	for _, pod := range t.podsOn(node) {
		if loss := move.LossByDeletion(pod); loss != "" {
			losses = append(losses, loss)
		}
	}

	slices.Sort(losses)
	return cmp.Or(losses...)
}

// findCordonedNodes returns the cordoned nodes that work, by name.
func (t *Tracker) findCordonedNodes() (names []string) {
	nodes, _ := t.nodes.List(labels.Everything()) // listers do not fail
	for _, node := range nodes {
		if node.Spec.Unschedulable && t.IsUp(node.Name) {
			names = append(names, node.Name)
		}
	}
	slices.Sort(names)
	return names
}

// findLastHeartbeats returns when each silent node last renewed its Lease, in order.
func (t *Tracker) findLastHeartbeats() (heartbeats []time.Time) {
	for name := range t.troubledNodes() {
		if state, heartbeat := t.stateOf(name); state.Unknown() && !heartbeat.IsZero() {
			heartbeats = append(heartbeats, heartbeat)
		}
	}
	slices.SortFunc(heartbeats, time.Time.Compare)
	return heartbeats
}

// countAround counts the sorted times that the limit would take for one failure with the given one.
func countAround(times []time.Time, at time.Time) int {
	first, _ := slices.BinarySearchFunc(times, at.Add(-budget.Together), time.Time.Compare)
	end, _ := slices.BinarySearchFunc(times, at.Add(budget.Together), time.Time.Compare)
	return end - first
}

// findDataAtRisk describes the data that a stop of the node's machine would erase, or returns "".
func (t *Tracker) findDataAtRisk(node *v1.Node, local func() localdisks.Data) string {
	if !t.cfg.StopErasesDisks(node) {
		return ""
	}

	data := local().Describe(node, t.reader.CSINode(node.Name))
	if data == "" {
		return ""
	}
	return "that erases " + data
}

func (t *Tracker) findLocalData() localdisks.Data {
	volumes, _ := t.volumes.List(labels.Everything()) // listers do not fail
	pods, _ := t.pods.List(labels.Everything())
	return localdisks.Find(volumes, pods)
}

func (t *Tracker) findControlPlane() controlplane.Roles {
	nodes, _ := t.nodes.List(labels.Everything()) // listers do not fail
	slices.SortFunc(nodes, func(a, b *v1.Node) int { return cmp.Compare(a.Name, b.Name) })

	return controlplane.Find(nodes, t.controlPlanePods(""), func(node *v1.Node) bool {
		state, _ := t.stateOf(node.Name)
		return state.Phase() == nodestate.Up
	})
}
