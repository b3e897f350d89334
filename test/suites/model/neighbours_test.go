package model

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// This file draws the workloads that share the failing nodes of W14 and of the ordinary days.

// archiveClass is a second StorageClass of blockDriver.
const archiveClass = "archive"

// neighbours has the nodes of each kind of workload, with one pod on each node.
type neighbours struct {
	jobsOn, ephemeralOn, scratchUsersOn, optedOutOn, archivesOn []string
	// allInArchive gives archiveClass to the Jobs and to the servers with a scratch volume too.
	allInArchive bool
	// membersOn has the node of each ordinal of a StatefulSet that needs a quorum.
	membersOn []string
}

// drawNeighbours draws each kind for each node. A pod that has opted out is rare, because it forbids the power fence.
func (h *history) drawNeighbours(nodes []string) neighbours {
	some := func(oneIn int) []string {
		return slices.DeleteFunc(slices.Clone(nodes), func(string) bool { return !h.oneIn(oneIn) })
	}
	return neighbours{jobsOn: some(3), ephemeralOn: some(3), scratchUsersOn: some(3), optedOutOn: some(8), archivesOn: some(3), allInArchive: h.oneIn(3)}
}

// drawProbeTime is the default of Kubernetes, or a time around those at which ha-sidecar moves a pod.
func (h *history) drawProbeTime() time.Duration {
	return oneOf(h, defaultProbeFailsAfter, 3*time.Second, h.seconds(4, 29), h.seconds(31, 55), h.seconds(45, 55))
}

// drawMembers places the ordinals of a set on some of the nodes, often several on one. Each of mayFailTogether is a
// group of nodes.
func (h *history) drawMembers(size int, nodes []string, mayFailTogether ...[]string) []string {
	for {
		placement := make([]string, size)
		for ordinal := range placement {
			placement[ordinal] = oneOf(h, nodes...)
			if ordinal > 0 && h.oneIn(2) {
				placement[ordinal] = oneOf(h, placement[:ordinal]...)
			}
		}

		groups := append(slices.Clone(mayFailTogether), placement[:1])
		if !slices.ContainsFunc(groups, func(lost []string) bool { return cannotRestart(placement, lost) }) {
			return placement
		}
	}
}

// cannotRestart reports whether a set loses its first ordinal together with so many members that the successor of
// that ordinal finds no quorum. The manual names this as a limit.
func cannotRestart(placement, lostNodes []string) bool {
	running := 1
	for _, node := range placement[1:] {
		if !slices.Contains(lostNodes, node) {
			running++
		}
	}
	return slices.Contains(lostNodes, placement[0]) && 2*running <= len(placement)
}

// successorExistsWithin is the time from a fence until a StatefulSet has created the successor. If the fence ends a
// quorum and the probes fail sooner, that never happens. The manual names this as a limit.
const successorExistsWithin = 6 * time.Second

// losesQuorum reports whether at least half of a set is on the lost nodes.
func losesQuorum(placement, lostNodes []string) bool {
	lost := slices.DeleteFunc(slices.Clone(placement), func(node string) bool { return !slices.Contains(lostNodes, node) })
	return len(lost) > 0 && 2*len(lost) >= len(placement)
}

// addTo adds all but the Jobs, each kind in a namespace of its own.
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

	if n.membersOn != nil {
		w.inNamespace("members", func() { w.addPeers("db-members", n.membersOn...) })
	}
}

// addJobsTo adds Jobs that outlast any history, on those of their nodes that take pods.
func (n neighbours) addJobsTo(w *world) {
	for _, node := range n.jobsOn {
		if !isSchedulable(w.nodes[node]) {
			continue
		}

		name := fmt.Sprint("db-job", len(w.jobs), "-", node)
		w.inNamespace("jobs", func() { w.addJob(name, node, 24*time.Hour) })
		if n.allInArchive {
			w.setClass(name, archiveClass)
		}
	}
}

// addArchive adds a workload of archiveClass.
func (w *world) addArchive(node string) {
	w.inNamespace("archives", func() { w.addWorkload("db-archive-"+node, node, blockDriver) })
	w.setClass("db-archive-"+node, archiveClass)
}

// withNeighbours adds to a history what it draws apart from the history's own numbers, so that a seed keeps its faults.
func (p pairedHistory) withNeighbours(h *history) pairedHistory {
	p.probeFailsAfter = h.about("probe").drawProbeTime()
	archives := p.drawClassIncidents(h.about("second class"))

	failing := p.failingNodes()
	if len(failing) == 0 { // Only the storage as a whole fails.
		failing = []string{"n0", "n1"}
	}
	p.neighbours = h.about("neighbours").drawNeighbours(failing)
	p.neighbours.archivesOn = slices.Compact(slices.Sorted(slices.Values(append(archives, p.neighbours.archivesOn...))))

	if members := h.about("members"); !members.oneIn(3) {
		nodes := slices.Concat(failing, failing, firstNodes(min(5, p.cluster.nodes)))
		p.neighbours.membersOn = members.drawMembers(oneOf(members, 2, 3, 3, 5), nodes, p.failingNodes())
	}
	if losesQuorum(p.neighbours.membersOn, p.failingNodes()) {
		p.probeFailsAfter = max(p.probeFailsAfter, successorExistsWithin)
	}

	for _, node := range failing {
		if p.traits[node] == "" && h.about("no first pod", node).oneIn(2) {
			p.withoutFirstPod = append(p.withoutFirstPod, node)
		}
	}
	return p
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
	lasts := oneOf(h, h.seconds(20, 120), h.seconds(120, 400))
	p.incidents = slices.Clone(p.incidents)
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
