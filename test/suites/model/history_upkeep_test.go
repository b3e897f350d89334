package model

import (
	"fmt"
	"maps"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the ordinary events of the storage and its driver. How long each takes is an estimate.

var storageEvents = map[string]func(eventDraw) ordinaryEvent{
	"a cold start with late storage":      drawLateStorage,
	"a cold start with late plugins":      drawLatePlugins,
	"a pause or takeover of the storage":  drawStoragePause,
	"a reboot of the storage":             drawStorageReboot,
	"a restart of the share's server":     drawShareRestart,
	"a rolling upgrade of the storage":    drawRollingUpgrade,
	"an offline upgrade of the storage":   drawOfflineUpgrade,
	"an upgrade of the node plugin":       drawPluginUpgrade,
	"an upgrade of the controller plugin": drawControllerUpgrade,
	"a new node whose plugin is late":     drawNewNode,
	"a long fsck or mkfs":                 drawLongStage,
	"a long change of ownership":          drawLongOwnershipChange,
}

// lateness draws a wait that may have any length without a cost. Half of them are short, which saves CPU.
func (e eventDraw) lateness(mostSeconds int) time.Duration {
	return oneOf(e.history, e.seconds(10, 150), e.seconds(150, mostSeconds))
}

// drawNewPod returns a function that adds a Job, a step or a StatefulSet on a machine, and returns its name.
func drawNewPod(e eventDraw) func(*day, *machine) string {
	prefix := oneOf(e.history, "db-", "db-", "files-")
	add := oneOf(e.history,
		func(w *world, name, node string) { w.addJob(name, node, 20*time.Second) },
		func(w *world, name, node string) { w.addRun(tektonTaskRun, name, node, 20*time.Second) },
		func(w *world, name, node string) { w.addWorkload(name, node, driverOf(name)) },
		(*world).addEphemeralUser)

	return func(d *day, m *machine) string {
		name := fmt.Sprint(prefix, "added", len(d.workloads))
		d.inNamespace("of-"+name, func() { add(d.world, name, m.name) })
		return name
	}
}

// isPlain reports whether a workload is the only pod of its controller, and loses nothing by a restart.
func (w *world) isPlain(workload string) bool {
	template := w.templateOf(workload)
	return template.OwnerReferences[0].Name == workload && !isLeftToKubernetes(template) && !usesScratchVolume(template)
}

// restartPlainPod is a user who deletes a pod on a machine. It returns the workload, or "" if there is none.
func (w *world) restartPlainPod(m *machine) string {
	for _, name := range slices.Sorted(maps.Keys(m.runs)) {
		if w.isPlain(name) {
			w.logf("a user restarts %s", name)
			w.terminatePodOf(name)
			return name
		}
	}
	return ""
}

// interruption is a time in which the volumes of some drivers work on no node.
type interruption struct {
	drivers []string
	lasts   time.Duration
	// stallsFor is how long I/O hangs, before the nodes give up and return errors.
	stallsFor time.Duration
	// reconnects has how much longer it lasts for each machine.
	reconnects []time.Duration
	// paused is true if a user pauses the drivers meanwhile, as the manual advises. It then has no cost.
	paused bool

	// addPod adds a pod just before, on the first machine of order.
	addPod func(*day, *machine) string
	order  machineOrder
}

func drawInterruption(e eventDraw, drivers ...string) interruption {
	return interruption{
		drivers:    drivers,
		lasts:      e.duration(10, 90, 600),
		stallsFor:  time.Hour,
		reconnects: e.delays(oneOf(e.history, 0, 20)),
		paused:     e.long && e.oneIn(5),
		addPod:     drawNewPod(e),
		order:      e.order(),
	}
}

// drawStoragePause is "ceph osd pause", or the takeover by the second controller of an array such as TrueNAS.
func drawStoragePause(e eventDraw) ordinaryEvent {
	return drawInterruption(e, blockDriver, filesDriver).play
}

// drawShareRestart is a new share-manager of Longhorn with the grace period of NFS, or an upgrade of Ceph's MDS.
func drawShareRestart(e eventDraw) ordinaryEvent { return drawInterruption(e, filesDriver).play }

// drawStorageReboot is an update of a NAS with one controller. By default, iSCSI gives up after two minutes.
func drawStorageReboot(e eventDraw) ordinaryEvent {
	i := drawInterruption(e, blockDriver, filesDriver)
	if e.long {
		i.stallsFor = oneOf(e.history, 0, 2*time.Minute)
	}
	return i.play
}

func (i interruption) play(d *day) {
	first := d.inOrder(i.order)[0]
	d.do(func() {
		i.addPod(d, first)
		d.pauseDrivers(i.paused)
	})
	d.run(5 * time.Second)

	d.do(func() { i.begin(d) })
	d.run(i.lasts + slices.Max(i.reconnects) + recoveryShowsWithin)

	d.do(func() {
		d.storageOutage = nil
		d.pauseDrivers(false)
	})
}

func (i interruption) lastsFor(d *day, m *machine) time.Duration {
	return i.lasts + i.reconnects[slices.Index(d.machines, m)]
}

func (i interruption) begin(d *day) {
	d.logf("%v are away for %v plus %v, with errors after %v; paused %v", i.drivers, i.lasts, i.reconnects[:len(d.machines)], i.stallsFor, i.paused)
	began := time.Now()
	d.storageOutage = func(m *machine, workload string) storageState {
		switch {
		case !slices.Contains(i.drivers, driverOf(workload)), time.Since(began) >= i.lastsFor(d, m):
			return storageWorks
		case time.Since(began) < i.stallsFor:
			return storageStalls
		}
		return storageFails
	}

	// An nfs: volume has no CSIDriver that could be paused.
	for _, driver := range i.drivers {
		if !i.paused || !slices.Contains(d.csiDrivers(), driver) {
			i.allowCosts(d, driver)
		}
	}
}

// allowCosts allows one trial. A node's pods may also leave while it looks as if the fault were that node's own.
func (i interruption) allowCosts(d *day, driver string) {
	now := time.Now()
	timer := min(stallCostsAfter, i.stallsFor+errorsCostAfter)
	machines := d.machinesWithVolumesOf(driver)

	var ends []time.Duration
	for _, m := range machines {
		ends = append(ends, i.lastsFor(d, m))
	}

	for at, m := range machines {
		// The nodes notice a stall at different times. If it ends when only the first has reached its timeout, the
		// others' reports of that end may arrive before its own.
		endsAtTimeout := timer == stallCostsAfter && ends[at] < timer+visibleWithin

		if len(machines) == 1 {
			d.allowLostPath("onlyNodeOfItsStorage", m, driver, now.Add(timer), now.Add(ends[at]))
		} else if ends[at] > slices.Min(ends) || endsAtTimeout {
			d.allowLostPath("lateToReconnect", m, driver, now.Add(max(timer, slices.Min(ends))), now.Add(ends[at]))
		}
	}

	if len(machines) > 1 {
		d.allowTrial(usesDriver(driver), now.Add(min(timer+trialAfter, i.stallsFor+earlyTrialAfter)), now.Add(slices.Max(ends)))
	}
}

func (w *world) pauseDrivers(paused bool) {
	for _, name := range w.csiDrivers() {
		fakeapi.Edit(w.api, "", name, func(driver *storagev1.CSIDriver) {
			delete(driver.Annotations, volume.AnnotationPaused)
			if paused {
				metav1.SetMetaDataAnnotation(&driver.ObjectMeta, volume.AnnotationPaused, "upgrade")
			}
		})
	}
}

// drawClassOutage lets archiveClass return errors on some nodes or on all, as while one pool of an array is offline.
func drawClassOutage(e eventDraw) ordinaryEvent {
	order := e.order()
	count := oneOf(e.history, 1, 2, 2, mostMachines)
	lasts := e.duration(5, 20, 200)

	return func(d *day) {
		machines := d.inOrder(order)
		machines = machines[:min(count, len(machines))]

		d.do(func() {
			for _, m := range machines {
				d.logf("%s loses the class %s for %v", m.name, archiveClass, lasts)
				m.lostClass = archiveClass
			}
			d.allowClassOutage(machines, lasts)
		})
		d.run(lasts)

		d.do(func() {
			for _, m := range machines {
				m.lostClass = ""
			}
		})
	}
}

// allowClassOutage lets the pods of archiveClass leave the machines that have lost it. If all machines have, and several
// use it, no move can help, so only one trial is allowed.
func (d *day) allowClassOutage(machines []*machine, lasts time.Duration) {
	now := time.Now()
	inClass := func(workload string) bool { return workload != "" && d.classOf(workload) == archiveClass }

	if len(machines) == len(d.machines) && len(d.machinesThatRun(inClass)) > 1 {
		d.allowTrial(inClass, now.Add(earlyTrialAfter), now.Add(lasts))
		return
	}

	for _, m := range machines {
		d.allow(&cost{
			name: "lostClass", machine: m, from: now.Add(errorsCostAfter), until: now.Add(lasts),
			covers: func(i intervention) bool { return i.machine == m && inClass(i.workload) },
		})
	}
}

// drawRollingUpgrade restarts the storage's daemons in turn, as Rook does. Each restart stalls half of the volumes.
// The stalls may add up to more than the stall timeout.
func drawRollingUpgrade(e eventDraw) ordinaryEvent {
	daemons := 3 + e.random.IntN(3)
	stall := e.duration(5, 30, 90)
	gap := e.seconds(5, 30)
	placement := e.random.Uint64()

	return func(d *day) {
		for daemon := range daemons {
			d.do(func() {
				d.logf("a daemon of the storage restarts for %v", stall)
				states := map[string]storageState{}
				for _, pod := range d.allWorkloads() {
					states[pod.Name] = []storageState{storageWorks, storageStalls}[hashOf(placement, daemon, volumeOf(pod))%2]
				}
				d.storageOutage = func(_ *machine, workload string) storageState { return states[workload] }
			})
			d.run(stall)

			d.do(func() { d.storageOutage = nil })
			d.run(gap)
		}
	}
}

// drawOfflineUpgrade scales workloads down, as for an offline upgrade of Longhorn's engine. The user scales them up
// again before their volumes are available.
func drawOfflineUpgrade(e eventDraw) ordinaryEvent {
	scaledDownFor := e.seconds(15, 60)
	tooEarlyBy := e.lateness(300)

	return func(d *day) {
		scale := func(replicas int32) {
			for _, pod := range d.allWorkloads() {
				if d.isPlain(pod.Name) {
					d.scaleWorkload(pod.Name, replicas)
				}
			}
		}

		d.do(func() { scale(0) })
		d.run(scaledDownFor)

		d.do(func() {
			d.mountError = func(*machine, string) string { return storageIsAway }
			scale(1)
		})
		d.run(tooEarlyBy)
		d.do(func() { d.mountError = nil })
	}
}

// drawPluginUpgrade replaces the node plugins in turn. The first is slow to pull its image. Meanwhile one pod arrives
// on its node, and another is deleted there.
func drawPluginUpgrade(e eventDraw) ordinaryEvent {
	order := e.order()
	firstTakes := e.duration(10, 200, 540)
	othersTake := e.seconds(2, 10)
	addPod := drawNewPod(e)

	return func(d *day) {
		for i, m := range d.inOrder(order) {
			takes := othersTake
			d.each(d.removePlugins, m.name)
			if i == 0 {
				takes = firstTakes
				d.do(func() {
					d.restartPlainPod(m)
					addPod(d, m)
				})
			}

			d.run(takes)
			d.each(d.registerPlugins, m.name)
		}
	}
}

// drawControllerUpgrade stops all attaching and detaching, while a user restarts a pod.
func drawControllerUpgrade(e eventDraw) ordinaryEvent {
	order := e.order()
	lasts := e.lateness(480)

	return func(d *day) {
		m := d.inOrder(order)[0]
		d.do(func() {
			d.attacher.fails = true
			d.attacher.publishFails = true
			d.stopSidecar(lasts)
			d.restartPlainPod(m)
		})

		d.run(lasts)
		d.do(func() { d.attacher = attacher{} })
	}
}

// drawNewNode adds a node that is Ready, and gets a pod, before its plugins have registered.
func drawNewNode(e eventDraw) ordinaryEvent {
	late := e.lateness(480)
	addPod := drawNewPod(e)
	mkfs := oneOf(e.history, 0, 0, e.seconds(10, 200))

	return func(d *day) {
		var m *machine
		d.do(func() {
			m = d.addMachine(time.Now())
			d.removePlugins(m)
			d.slowMounts[addPod(d, m)] = slowMount{stage: mkfs}
		})
		d.run(late)

		d.each(d.registerPlugins, m.name)
		d.run(mkfs)
	}
}

func drawLongStage(e eventDraw) ordinaryEvent {
	return drawSlowMount(e, slowMount{stage: e.lateness(900), retryError: oneOf(e.history, operationPending, deviceIsBusy)})
}

func drawLongOwnershipChange(e eventDraw) ordinaryEvent {
	return drawSlowMount(e, slowMount{ownership: e.lateness(600)})
}

// drawSlowMount gives the work to the successor of a pod that a user restarts, or to a new pod.
func drawSlowMount(e eventDraw, work slowMount) ordinaryEvent {
	order := e.order()
	restarts := e.oneIn(2)
	addPod := drawNewPod(e)

	return func(d *day) {
		m := d.inOrder(order)[0]
		d.do(func() {
			name := ""
			if restarts {
				name = d.restartPlainPod(m)
			}
			if name == "" {
				name = addPod(d, m)
			}

			d.logf("the next mount of %s takes %v", name, work.stage+work.ownership)
			d.slowMounts[name] = work
		})
		d.run(work.stage + work.ownership)
	}
}
