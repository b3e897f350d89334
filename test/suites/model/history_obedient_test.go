package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// This file judges the advice of status. It plays each history with a user who runs each command, and with one who does
// nothing, and compares how both end. Its judge has no exemptions.

// settlesWithin is how long a history goes on after its last change. It outlasts the hold of a node whose volumes have
// failed, which is 10 minutes, so that neither run is judged in the middle of a recovery.
const settlesWithin = 13 * time.Minute

// TestObedientUserIsNeverWorseOff plays two runs for each seed. The user who does what status prints must not end with
// more pods down, more data lost or fewer usable nodes, but for one node that she was told to cordon.
func TestObedientUserIsNeverWorseOff(t *testing.T) {
	totals := map[string]int{}
	for seed := *firstSeed; seed < *firstSeed+*histories; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			newHistory(seed, 15).drawAdvisedHistory().compare(t, totals)
		})
	}
	logTotals(t, totals)
}

// advisedHistory is a paired history with further troubles for which status has advice.
type advisedHistory struct {
	pairedHistory
	badVolumes []badVolume
	// cordonedBefore is a node that the user has cordoned for her own reasons, or "".
	cordonedBefore string
	// detachNeedsNode is a driver that refuses each detach from a deleted Node.
	detachNeedsNode bool
	// declinesDetach annotates the StorageClasses with the fence none. Otherwise a history without the detach fence has
	// the next step of declaring it.
	declinesDetach bool
}

// badVolume is a volume that attaches or mounts nowhere for a time.
type badVolume struct {
	fault volumeFault
	// user is a key of volumeUsers. Its pod starts on node when the fault begins.
	user, node string
	at, lasts  time.Duration
}

// restartedPod is the first pod of a node, which has worked so far. The other volumeUsers are new.
const restartedPod = "a pod that restarts"

// volumeUsers start a pod that needs a bad volume.
var volumeUsers = map[string]func(w *world, workload, node string){
	"a StatefulSet": func(w *world, workload, node string) { w.addWorkload(workload, node, blockDriver) },
	"a Deployment":  (*world).addDiskUser,
	"a Job":         func(w *world, workload, node string) { w.addJob(workload, node, 24*time.Hour) },
	"a server":      (*world).addScratchUser,
	restartedPod:    func(w *world, workload, _ string) { w.terminatePodOf(workload) },
}

const (
	destroyedMachine    = "a destroyed machine"
	nodeDeletedLate     = "a Node that is deleted after its machine has failed"
	nodeDeletedWhileCut = "a Node that is deleted behind a partition"
	deletionComesAfter  = 2 * time.Minute
)

// nodeDeletions are the faults in which a Node is deleted. Only these histories draw them.
var nodeDeletions = map[string]fault{
	destroyedMachine: nodeFaults["a deleted machine"],
	nodeDeletedLate: {
		func(w *world, m *machine) {
			w.unplug(m)
			w.after(deletionComesAfter, func() { w.removeNode(m) })
		},
		(*world).powerOn,
	},
	nodeDeletedWhileCut: {
		func(w *world, m *machine) {
			// Kubernetes itself now starts second writers, so the invariant cannot hold. The judge still compares them.
			w.lying = true
			isolate(m)
			w.removeNode(m)
		},
		endCut,
	},
}

// powerFaults are the faults during which no user can start the machine.
var powerFaults = sets.New("a graceful shutdown", "a deleted machine", "a pulled cord", "a shutdown", destroyedMachine, nodeDeletedLate)

func (h *history) drawAdvisedHistory() advisedHistory {
	a := advisedHistory{pairedHistory: h.drawPairedHistory()}
	a.declinesDetach = !a.detach && h.oneIn(2)

	if h.oneIn(2) {
		a.badVolumes = h.drawBadVolumes(a.cluster)
	}
	// Other failures suspend much of the advice for such volumes, so some histories have none.
	if a.badVolumes != nil && h.oneIn(3) {
		a.incidents = nil
	}

	if h.oneIn(4) {
		name, _ := pick(h, nodeDeletions)
		lasts := oneOf(h, never, never, h.seconds(180, 600))
		a.incidents = append(a.incidents, incident{name, h.drawFailingNode(a.cluster), h.seconds(30, 240), lasts})
	}
	a.detachNeedsNode = h.oneIn(2)

	if h.oneIn(4) {
		a.cordonedBefore = oneOf(h, h.drawFailingNode(a.cluster), oneOf(h, firstNodes(a.cluster.nodes)...))
	}
	return a
}

// drawBadVolumes lets several volumes fail either at one time or each at its own.
func (h *history) drawBadVolumes(c cluster) []badVolume {
	volumes := make([]badVolume, oneOf(h, 1, 1, 2, 4))
	together := h.oneIn(2)
	for i := range volumes {
		user, _ := pick(h, volumeUsers)
		volumes[i] = badVolume{
			fault: oneOf(h, attachesNowhere, mountsNowhere), user: user, node: oneOf(h, firstNodes(c.nodes)...),
			at: h.seconds(30, 240), lasts: oneOf(h, never, never, h.seconds(60, 600)),
		}
		if together {
			volumes[i].at = volumes[0].at
		}
	}
	return volumes
}

// lastChange is a time after which no fault begins or ends.
func (a advisedHistory) lastChange() (lastChange time.Duration) {
	for _, i := range a.incidents {
		lastChange = max(lastChange, i.at+max(i.lasts, deletionComesAfter))
	}
	for _, v := range a.badVolumes {
		lastChange = max(lastChange, v.at+v.lasts)
	}
	return lastChange
}

// ending is the state of a run after its last second.
type ending struct {
	// down has the workloads that do not run on a node that responds, and notWriting those that run on no node at all.
	down, notWriting sets.Set[string]
	// losses counts the Jobs, the ephemeral volumes and the pods with data of their own that were lost, and the volumes
	// that had two writers.
	losses map[string]int
	// started has the pods that have run with their volumes.
	started sets.Set[types.UID]
	// usable has the nodes that take a new pod, and cordoned those that would but for a command of status.
	usable, cordoned sets.Set[string]
	// hasActed is true if the user has run a command.
	hasActed bool
	trace    string
}

// play returns how the history ends. It adds what the user has done to totals.
func (a advisedHistory) play(t *testing.T, obeys bool, totals map[string]int) ending {
	t.Helper()
	e := ending{losses: map[string]int{}, started: sets.New[types.UID]()}

	// Each history has the vendor's attacher, because only that one can refuse an attach or a detach.
	s := a.setup()
	s.detachFence, s.undeclared = true, !a.detach

	play(t, s, func(w *world) {
		a.setUpPower(w)
		a.startWorkloads(w)
		w.do(func() { a.applyChoices(w) })

		c := newCauses(w)
		user := newPastingUser(w, totals)
		lastChange := a.lastChange()
		for now, wholeFor := time.Duration(0), time.Duration(0); now < lastChange+settlesWithin && wholeFor < calmAfter; now += time.Second {
			w.do(func() {
				// Nothing more can be lost in a cluster that is whole after the last fault, so the run may end early.
				if wholeFor += time.Second; now <= lastChange || !w.isWhole() || slices.ContainsFunc(w.machines, w.isKeptFromPods) {
					wholeFor = 0
				}

				a.strike(c, now)
				a.strikeVolumes(w, now)
				e.noteLosses(c)
				user.staysOff = func(m *machine) bool { return a.keepsOff(m, now) }
			})
			if obeys {
				user.attend()
			}
			w.run(time.Second)
		}

		last := w.status().Instance
		w.logf("at the end, status shows %s with the waits %+v", describeOutages(last.Outages...), last.Waits)
		w.do(func() {
			e.notePods(w)
			e.noteNodes(user)
			e.hasActed = user.hasActed
		})

		w.traceMu.Lock()
		defer w.traceMu.Unlock()
		e.trace = w.trace.String()
	})
	return e
}

// applyChoices sets up what both users have chosen before the history begins.
func (a advisedHistory) applyChoices(w *world) {
	w.attacher.needsNode = a.detachNeedsNode
	if a.declinesDetach {
		w.annotateClasses(classfence.Annotation, string(classfence.None))
	}
	if a.cordonedBefore != "" {
		w.editNode(a.cordonedBefore, cordon)
	}
}

func (a advisedHistory) keepsOff(m *machine, now time.Duration) bool {
	return slices.ContainsFunc(a.incidents, func(i incident) bool { return i.node == m.name && powerFaults.Has(i.fault) && i.lastsAt(now) })
}

// strikeVolumes begins and ends the faults of the bad volumes in one second.
func (a advisedHistory) strikeVolumes(w *world, now time.Duration) {
	for i, v := range a.badVolumes {
		name := fmt.Sprint("db-bad", i)
		if v.user == restartedPod {
			name = firstPodOf(v.node)
		}

		switch now {
		case v.at:
			w.logf("FAULT the volume of %s, %s, %s", name, v.user, v.fault)
			w.badVolumes[name] = v.fault
			v.startPod(w, name)
		case v.at + v.lasts:
			w.logf("the volume of %s works again", name)
			delete(w.badVolumes, name)
		}
	}
}

// startPod gives a new pod another node if its own takes none, as the scheduler would.
func (v badVolume) startPod(w *world, workload string) {
	node := v.node
	if !isSchedulable(w.nodes[node]) {
		node = cmp.Or(w.findNode(&v1.Pod{}), node)
	}
	volumeUsers[v.user](w, workload, node)
}

// noteLosses must run each second. It reads no excuse, not even that a user has deleted the pod.
func (e *ending) noteLosses(c *causes) {
	for _, m := range c.machines {
		e.started.Insert(slices.Collect(maps.Values(m.runs))...)
	}

	for _, lost := range c.forfeits.collect() {
		// Each pod gets a new ephemeral volume, which is empty until that pod has started. A Job fails in any case.
		if !runsToCompletion(lost.pod) && !hasOptedOut(lost.pod) && !e.started.Has(lost.pod.UID) {
			continue
		}

		c.logf("LOST: pod %s with its work or its data", lost.pod.Name)
		e.losses["the work or the data of "+workloadOf(lost.pod)]++
	}

	for _, template := range c.workloads {
		writers := 0
		for _, m := range c.machines {
			if m.mayWrite(template.Name) && c.storage.admits(m, template.Name) {
				writers++
			}
		}

		if loss := "the only writer of " + template.Name; writers > 1 && e.losses[loss] == 0 {
			c.logf("LOST: %s", loss)
			e.losses[loss]++
		}
	}
}

// notePods leaves out a Job that has failed, which is among the losses.
func (e *ending) notePods(w *world) {
	e.down, e.notWriting = sets.New[string](), sets.New[string]()
	for _, template := range w.allWorkloads() {
		name := template.Name
		if w.unwanted[name] {
			continue
		}

		if !w.runsWell(name) {
			e.down.Insert(name)
		}
		if !slices.ContainsFunc(w.writersOf(name), func(m *machine) bool { return !m.broken.Has(name) }) {
			e.notWriting.Insert(name)
		}
	}
}

// noteNodes counts the machines that the history began with. One from an autoscaler only shows that a pod had no node.
func (e *ending) noteNodes(u *pastingUser) {
	e.usable, e.cordoned = sets.New[string](), sets.New[string]()
	for _, m := range u.machines[:u.setup.nodes] {
		switch {
		case u.isKeptFromPods(m):
		case !u.nodes[m.name].Spec.Unschedulable:
			e.usable.Insert(m.name)
		case u.cordoned.Has(m.name):
			e.cordoned.Insert(m.name)
		}
	}
}

// isKeptFromPods reports whether a machine would take no new pod even without a cordon.
func (w *world) isKeptFromPods(m *machine) bool {
	cordonTaint := v1.Taint{Key: v1.TaintNodeUnschedulable, Effect: v1.TaintEffectNoSchedule}
	return !m.responds() || !w.isInService(m) || slices.ContainsFunc(w.nodes[m.name].Spec.Taints, func(t v1.Taint) bool { return t != cordonTaint })
}

// worseThan describes each way in which the obedient user's ending is worse than that of the idle one.
func (e ending) worseThan(idle ending) (faults []string) {
	if e.down.Len() > idle.down.Len() || e.notWriting.Len() > idle.notWriting.Len() {
		further := e.down.Difference(idle.down).Union(e.notWriting.Difference(idle.notWriting))
		faults = append(faults, fmt.Sprintf("more pods are down: %v", sets.List(further)))
	}

	// Data that is saved elsewhere does not make up for a loss, so each is compared by itself.
	for _, loss := range slices.Sorted(maps.Keys(e.losses)) {
		if e.losses[loss] > idle.losses[loss] {
			faults = append(faults, fmt.Sprintf("she loses %s %d times, and otherwise %d times", loss, e.losses[loss], idle.losses[loss]))
		}
	}

	if e.usable.Len()+min(1, e.cordoned.Len()) < idle.usable.Len() {
		faults = append(faults, fmt.Sprintf("fewer nodes are usable: she lacks %v, and was told to cordon %v", sets.List(idle.usable.Difference(e.usable)), sets.List(e.cordoned)))
	}
	return faults
}

// compare plays both runs, and adds the commands and both endings to totals.
func (a advisedHistory) compare(t *testing.T, totals map[string]int) {
	t.Helper()
	counts := map[string]int{"histories": 1}
	obedient := a.play(t, true, counts)

	// A user who was never told anything is the idle one.
	idle := obedient
	if obedient.hasActed {
		counts["historiesWithACommand"]++
		idle = a.play(t, false, counts)
	}

	obedient.addTo(counts, "obeying/")
	idle.addTo(counts, "idle/")
	for name, n := range counts {
		totals["obedientUser/"+name] += n
	}

	for _, fault := range obedient.worseThan(idle) {
		t.Errorf("the obedient user is worse off: %s", fault)
	}
	if t.Failed() {
		t.Logf("the history is %v with the volumes %+v, %+v, %v and the cordon of %q", a.incidents, a.badVolumes, a.protection, a.traits, a.cordonedBefore)
		t.Logf("its settings are overridePDB %v, staysOff %v, declinesDetach %v, detachNeedsNode %v", a.overridesBudgets, a.staysOff, a.declinesDetach, a.detachNeedsNode)
		t.Logf("with the obedient user:\n%s", obedient.trace)
		t.Logf("with the idle user:\n%s", idle.trace)
	}
}

func (e ending) addTo(totals map[string]int, prefix string) {
	totals[prefix+"podsDown"] += e.down.Len()
	totals[prefix+"usableNodes"] += e.usable.Len()
	for _, n := range e.losses {
		totals[prefix+"losses"] += n
	}
}
