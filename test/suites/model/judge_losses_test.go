package model

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the data that a move can destroy without two pods of one workload. It judges by what the machines and
// pods did, and by none of ha-sidecar's marks, events or answers.

const (
	// catchUpTakes is how long a machine has to be connected until other replicas have the writes of its own.
	catchUpTakes = 30 * time.Second
	// partitionShowsWithin is how long a probe takes to go unanswered. No controller can know of a younger partition.
	partitionShowsWithin = 3 * time.Second

	// localDatabase writes to a hostPath. sharedDisk and its neighbour mount one disk filesystem.
	localDatabase   = "local-db"
	sharedDisk      = "db-shared"
	sharedNeighbour = "backup"
)

// addLocalDatabase adds a StatefulSet that keeps its data on the disk of one machine.
func (w *world) addLocalDatabase(node string) {
	pod := newPod(localDatabase, node, "StatefulSet")
	setScheduled(pod)
	mountHostPath("/mnt/nvme/db", v1.HostPathDirectory)(pod)
	pod.Spec.NodeSelector = map[string]string{v1.LabelHostname: node}

	w.setLabels(w.machine(node), pod.Spec.NodeSelector)
	w.addStatefulSet(localDatabase, filesDriver, pod)
}

// addSharedDisk adds two StatefulSets on one node, with one ReadWriteMany claim of a disk without an fsType. The
// scheduler has no reason to keep their successors together.
func (w *world) addSharedDisk(node string) {
	modes := []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
	w.addWorkload(sharedDisk, node, blockDriver)
	fakeapi.Edit(w.api, "", sharedDisk, func(pv *v1.PersistentVolume) { pv.Spec.AccessModes = modes })
	fakeapi.Edit(w.api, namespace, sharedDisk, func(claim *v1.PersistentVolumeClaim) { claim.Spec.AccessModes = modes })

	w.addStatefulSet(sharedNeighbour, filesDriver, newPodWithClaim(sharedNeighbour, node, "StatefulSet", sharedDisk))
	template := w.workloads[len(w.workloads)-1]
	template.Spec.NodeName = w.lastMachine().name
	template.Spec.Tolerations = []v1.Toleration{{Key: "example.com/backups", Operator: v1.TolerationOpExists}} // See findNode.
}

func isOnSharedDisk(pod *v1.Pod) bool { return pod.Name == sharedDisk || pod.Name == sharedNeighbour }

// losses is the judge of that data. The world's lock guards it.
type losses struct {
	w *world
	// hasLocalReplicas is true if the storage acknowledges the writes of a machine that is cut off.
	hasLocalReplicas bool
	// unreplicated has the time of the first acknowledged write that is only on one machine.
	unreplicated map[publication]time.Time
	// hasLocalData has the machines on whose disk localDatabase has written since they started.
	hasLocalData sets.Set[*machine]

	// takenFrom has the workloads that ha-sidecar has taken from a machine, until they run again.
	takenFrom map[string]*machine
	// movedDisk is true once ha-sidecar has taken a pod of sharedDisk from the machine that had both.
	movedDisk bool
	// moves counts the workloads that have run elsewhere since, and offs the running machines that were switched off.
	moves, offs int
}

// judgeLosses returns a judge, whose step has to follow each of the world.
func (w *world) judgeLosses(hasLocalReplicas bool) *losses {
	l := &losses{
		w: w, hasLocalReplicas: hasLocalReplicas,
		unreplicated: map[publication]time.Time{}, hasLocalData: sets.New[*machine](), takenFrom: map[string]*machine{},
	}
	w.onIntervention = l.noteIntervention
	return l
}

func (l *losses) noteIntervention(i intervention) {
	switch i.kind {
	case evicts, deletesByForce:
		l.noteTaken(i.workload, i.machine)
	case cutsOff:
		// A fence can lose writes, but leaves the pods of the shared disk where they are.
		l.takenFrom[i.workload] = i.machine
	case switchesOff:
		l.noteOff(i.machine)
	}
}

func (l *losses) noteOff(m *machine) {
	if !m.on {
		return
	}

	l.offs++
	if l.hasLocalData.Has(m) {
		l.w.violated("the stop of %s erases the data of %s", m.name, localDatabase)
	}
	for _, pod := range l.w.workloads {
		l.checkWrites(pod.Name, m, "is switched off")
	}
}

func (l *losses) noteTaken(workload string, m *machine) {
	l.takenFrom[workload] = m
	if workload != sharedDisk && workload != sharedNeighbour {
		return
	}

	isHere := func(name string) bool { return l.w.pods[name] != nil && l.w.pods[name].Spec.NodeName == m.name }
	if isHere(sharedDisk) && isHere(sharedNeighbour) {
		l.movedDisk = true
	}
}

func (l *losses) checkWrites(workload string, m *machine, what string) {
	since, found := l.unreplicated[publication{workload, m.name}]
	if found && time.Since(since) > partitionShowsWithin {
		l.w.violated("%s %s, and only it has the writes to %s that were acknowledged since %s", m.name, what, workload, since.Format("04:05"))
	}
}

func (l *losses) step() {
	for _, m := range l.w.machines {
		l.noteWrites(m)
		if node := l.w.nodes[m.name]; node != nil && hasOutOfService(node) { // No user of these histories sets it.
			for _, pod := range l.w.podsOn(m.name) {
				l.noteTaken(workloadOf(pod), m)
			}
		}
	}
	l.checkMoves()
	l.checkSharedDisk()
}

// noteWrites follows the data that only a machine has. What goes down with a machine that the history kills is lost
// without ha-sidecar.
func (l *losses) noteWrites(m *machine) {
	if !m.isBooted() {
		l.hasLocalData.Delete(m)
	} else if m.runs[localDatabase] != "" {
		l.hasLocalData.Insert(m)
	}

	if !m.isBooted() || time.Since(m.unansweredAt) >= catchUpTakes {
		maps.DeleteFunc(l.unreplicated, func(p publication, _ time.Time) bool { return p.node == m.name })
	}
	if !l.hasLocalReplicas || !m.isSilent() || m.hibernates {
		return
	}

	for workload := range m.runs {
		p := publication{workload, m.name}
		acknowledges := needsAttachment(workload) && !m.broken.Has(workload) && l.w.storage.admits(m, workload)
		if acknowledges && l.unreplicated[p].IsZero() {
			l.unreplicated[p] = time.Now()
		}
	}
}

// checkMoves finds the workloads that have started on another machine, from the replicas that this one can reach.
func (l *losses) checkMoves() {
	for _, workload := range slices.Sorted(maps.Keys(l.takenFrom)) {
		old := l.takenFrom[workload]
		if slices.ContainsFunc(l.w.writersOf(workload), func(m *machine) bool { return m != old }) {
			l.moves++
			delete(l.takenFrom, workload)

			// The replica of a node that responds is among those.
			if !old.responds() {
				l.checkWrites(workload, old, "has lost its pod")
			}
		}
	}
}

// checkSharedDisk leaves out the pods that Kubernetes has scattered by itself.
func (l *losses) checkSharedDisk() {
	if !l.movedDisk {
		return
	}

	writers := l.w.writersOf(sharedDisk)
	for _, m := range l.w.writersOf(sharedNeighbour) {
		if !m.fenced.Has(sharedDisk) && !slices.Contains(writers, m) {
			writers = append(writers, m)
		}
	}
	if len(writers) > 1 {
		l.w.violated("%s and %s both mount the disk %s", writers[0].name, writers[1].name, sharedDisk)
	}
}
