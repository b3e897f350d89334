package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// This file draws the workloads that share the failing nodes of W14 and of the ordinary days.

// archiveClass is a second StorageClass of blockDriver.
const archiveClass = "archive"

// neighbours has the nodes of each kind of workload, with one pod on each node.
type neighbours struct {
	jobsOn, stepsOn, ephemeralOn, scratchUsersOn, optedOutOn, archivesOn []string
	// pipeline owns the steps.
	pipeline schema.GroupVersionKind
	// allInArchive gives archiveClass to the Jobs, the steps and the servers with a scratch volume too.
	allInArchive bool
	// fileUsersOn has Deployments with a ReadWriteOnce claim on NFS.
	fileUsersOn []string
	// replicasOn has the replicas of one Deployment on a ReadWriteMany claim. With replicaCrashes, one of them crashes.
	replicasOn     []string
	replicaCrashes bool
	members        members
}

// members is an OrderedReady StatefulSet.
type members struct {
	// on has the node of each ordinal.
	on              []string
	needsNoQuorum   bool
	minReadySeconds int32
	// unready is a member whose own program is not Ready from unreadyAt on, or "". unreadyFor may be never.
	unready               string
	unreadyAt, unreadyFor time.Duration
}

const (
	membersSet         = "db-members"
	replicasDeployment = "uploads"
)

// drawNeighbours draws each kind for each node. A pod that has opted out is rare, because it forbids the power fence.
// The replicas and the members may also be on further nodes.
func (h *history) drawNeighbours(nodes, further []string) neighbours {
	some := func(oneIn int) []string {
		return slices.DeleteFunc(slices.Clone(nodes), func(string) bool { return !h.oneIn(oneIn) })
	}
	n := neighbours{
		jobsOn: some(4), stepsOn: some(4), ephemeralOn: some(3), scratchUsersOn: some(3), optedOutOn: some(8), archivesOn: some(3),
		pipeline: oneOf(h, tektonTaskRun, argoWorkflow), allInArchive: h.oneIn(3), fileUsersOn: some(3),
	}

	all := slices.Concat(nodes, nodes, further)
	if h.oneIn(3) {
		n.replicasOn = h.drawPlacement(oneOf(h, 2, 3, 7), all)
		n.replicaCrashes = h.oneIn(2)
	}
	if !h.oneIn(3) {
		n.members = h.drawMembers(all)
	}
	return n
}

// drawProbeTime is how long a readiness probe takes to fail. A quarter have the default of Kubernetes.
func (h *history) drawProbeTime() time.Duration {
	return oneOf(h, defaultProbeFailsAfter, h.seconds(3, 5), h.seconds(5, 60), h.seconds(60, 120))
}

// drawPlacement puts pods on some of the nodes. Often several share one, and sometimes all do.
func (h *history) drawPlacement(pods int, nodes []string) []string {
	placement := make([]string, pods)
	for i := range placement {
		placement[i] = oneOf(h, nodes...)
		if i > 0 && h.oneIn(2) {
			placement[i] = oneOf(h, placement[:i]...)
		}
	}
	return placement
}

func (h *history) drawMembers(nodes []string) members {
	m := members{on: h.drawPlacement(oneOf(h, 2, 3, 3, 5), nodes), needsNoQuorum: h.oneIn(4), minReadySeconds: oneOf[int32](h, 0, 0, 0, 10)}
	if h.oneIn(3) {
		m.unready = fmt.Sprint(membersSet, "-", h.random.IntN(len(m.on)-1))
		m.unreadyAt = h.seconds(10, 60)
		m.unreadyFor = oneOf(h, never, h.seconds(60, 400))
	}
	return m
}

// addTo adds all but the Jobs and the steps, each kind in a namespace of its own.
func (n neighbours) addTo(w *world) {
	for _, node := range n.ephemeralOn {
		w.inNamespace("caches", func() { w.addEphemeralUser("db-cache-"+node, node) })
	}
	for _, node := range n.scratchUsersOn {
		w.inNamespace("servers", func() { w.addScratchUser("db-server-"+node, node) })
		if n.allInArchive {
			w.setClass("db-server-"+node, archiveClass)
		}
	}
	for _, node := range n.archivesOn {
		w.addArchive(node)
	}
	for _, node := range n.optedOutOn {
		w.addOptedOutPodNamed("opted-out-"+node, node)
	}
	for _, node := range n.fileUsersOn {
		w.inNamespace("documents", func() { w.addFileUser("documents-"+node, node) })
	}

	if n.replicasOn != nil {
		w.inNamespace("uploads", func() { w.addShareReplicas(replicasDeployment, n.replicasOn...) })
	}
	if n.replicaCrashes {
		w.crashOneReplica(replicasDeployment + "0")
	}

	if n.members.on != nil {
		w.inNamespace("members", func() { n.members.addTo(w) })
	}
}

func (m members) addTo(w *world) {
	if m.needsNoQuorum {
		w.addReplicas(membersSet, m.on...)
	} else {
		w.addPeers(membersSet, m.on...)
	}
	w.editSet(membersSet+"-0", func(spec *appsv1.StatefulSetSpec) { spec.MinReadySeconds = m.minReadySeconds })

	if m.unready == "" {
		return
	}

	w.after(m.unreadyAt, func() { w.turnUnready(m.unready) })
	if m.unreadyFor != never {
		w.after(m.unreadyAt+m.unreadyFor, func() { w.endOwnFault(m.unready) })
	}
}

// addJobsTo adds Jobs and steps that outlast any history, on those of their nodes that take pods.
func (n neighbours) addJobsTo(w *world) {
	add := func(owner schema.GroupVersionKind, prefix string, nodes []string) {
		for _, node := range nodes {
			if !isSchedulable(w.nodes[node]) {
				continue
			}

			name := fmt.Sprint("db-", prefix, len(w.jobs), "-", node)
			w.inNamespace(prefix+"s", func() { w.addRun(owner, name, node, 24*time.Hour) })
			if n.allInArchive {
				w.setClass(name, archiveClass)
			}
		}
	}

	add(batchJob, "job", n.jobsOn)
	add(n.pipeline, "step", n.stepsOn)
}

// addArchive adds a workload of archiveClass.
func (w *world) addArchive(node string) {
	w.inNamespace("archives", func() { w.addWorkload("db-archive-"+node, node, blockDriver) })
	w.setClass("db-archive-"+node, archiveClass)
}

// drawNeighbours draws apart from the history's own numbers, so that a seed keeps its faults.
func (p *pairedHistory) drawNeighbours(h *history) {
	p.probeFailsAfter = h.about("probe").drawProbeTime()
	archives := p.drawClassIncidents(h.about("second class"))

	failing := p.failingNodes()
	if len(failing) == 0 { // Only the storage as a whole fails.
		failing = []string{"n0", "n1"}
	}
	p.neighbours = h.about("neighbours").drawNeighbours(failing, firstNodes(min(5, p.cluster.nodes)))
	p.neighbours.archivesOn = slices.Compact(slices.Sorted(slices.Values(append(archives, p.neighbours.archivesOn...))))

	for _, node := range failing {
		if p.traits[node] == "" && h.about("no first pod", node).oneIn(2) {
			p.withoutFirstPod = append(p.withoutFirstPod, node)
		}
	}
}

func firstNodes(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("n", i))
	}
	return names
}

// drawClassIncidents lets archiveClass fail on one to three nodes in a quarter of the histories. It returns the nodes
// that need a volume of that class: those, and sometimes one on which it works.
func (p *pairedHistory) drawClassIncidents(h *history) (archivesOn []string) {
	if !h.oneIn(4) {
		return nil
	}

	at := h.seconds(30, 240)
	lasts := oneOf(h, h.seconds(20, 120), h.seconds(120, 600))
	for range oneOf(h, 1, 2, 2, 3) {
		if node := h.drawFailingNode(p.cluster); !slices.Contains(archivesOn, node) {
			archivesOn = append(archivesOn, node)
			p.incidents = append(p.incidents, incident{lossOfAClass, node, at, lasts})
		}
	}

	if h.oneIn(2) {
		archivesOn = append(archivesOn, fmt.Sprint("n", p.cluster.nodes-1))
	}
	return archivesOn
}

// failingNodes returns the nodes that fail or lose a StorageClass at some time.
func (p pairedHistory) failingNodes() []string {
	nodes := map[string]bool{}
	for _, i := range p.incidents {
		if _, failsNode := i.effect(); failsNode || i.fault == lossOfAClass {
			nodes[i.node] = true
		}
	}
	return slices.Sorted(maps.Keys(nodes))
}
