package model

import (
	"maps"
	"reflect"
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodemonitor"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/hold"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// This file has the node monitor of setup.nodeMonitor. The real one needs a kernel's mounts, so the model writes its
// reports, with the timers of internal/controller/nodemonitor.

const (
	failingCheckInterval = 2 * time.Second
	reportRefresh        = time.Minute
	recoveryReportedFor  = 5 * time.Minute
	holdPollInterval     = time.Minute
	// holdPollWindow is how long after an unmount the monitor goes on reading a Node that has no hold.
	holdPollWindow = 2 * time.Minute
)

// monitor is the process of a node monitor, during one boot of its machine.
type monitor struct {
	w       *world
	m       *machine
	drivers volume.Drivers
	boot    int

	// mounts has the mounted volumes by workload. They are listed again at listAt.
	mounts map[string]*monitoredMount
	listAt time.Time
	// leaving has the workloads whose pod has ended, and whose volume is still staged.
	leaving sets.Set[string]
	// inherited has the volumes that the previous process reported as failing, or whose previous mount failed.
	inherited   sets.Set[volume.Handle]
	recoveredAt map[volume.Handle]time.Time

	// holdAt is when the hold is read next, or zero. Until holdUntil, that goes on even if there is none.
	holdAt, holdUntil time.Time
	clean             []volume.CleanVolume
	notClean          []volume.NotCleanVolume

	written volume.NodeReport
}

type monitoredMount struct {
	// handles has that of the workload's volume, and then that of its scratch volume if it has one.
	handles []volume.Handle
	// pod is the one that it was mounted for.
	pod     types.UID
	checkAt time.Time
	// failedOnce is true if the last check has returned an error.
	failedOnce bool
	// reason is that of the reported failure, or "".
	reason string
}

// runMonitors runs the monitor of ha-sidecar cluster on a machine, and that of the sidecar if the world has one.
func (w *world) runMonitors(m *machine) {
	if !w.nodeMonitor || !m.started {
		return
	}

	previous := w.monitors[m]
	if len(previous) == 0 || previous[0].boot != m.boots {
		w.monitors[m] = []*monitor{w.startMonitor(m, volume.ClusterDrivers(nil, nil))}
		if w.sidecar {
			w.monitors[m] = append(w.monitors[m], w.startMonitor(m, volume.OneDriver(blockDriver)))
		}
	}

	for _, mon := range w.monitors[m] {
		mon.step()
	}
}

func (w *world) startMonitor(m *machine, drivers volume.Drivers) *monitor {
	mon := &monitor{
		w: w, m: m, drivers: drivers, boot: m.boots,
		mounts:      map[string]*monitoredMount{},
		leaving:     sets.New[string](),
		inherited:   sets.New[volume.Handle](),
		recoveredAt: map[volume.Handle]time.Time{},
	}
	mon.beginPollingHold()

	// The monitors of a cluster have not started in the same second, so they find one failure at different times.
	offset := time.Duration(7*slices.Index(w.machines, m)) * time.Second
	mon.listAt = time.Now().Add(offset % nodemonitor.DefaultInterval)

	last := w.nodeReport(m, drivers.Name())
	mon.written.Disks = last.Disks
	for _, entry := range last.Volumes {
		for _, handle := range entry.Handles {
			if entry.Condition != nil && entry.Condition.Kind == volume.Damaged {
				mon.recoveredAt[handle] = time.Now() // The boot has ended that mount.
			} else if entry.Condition != nil {
				mon.inherited.Insert(mon.volumeOf(handle))
			}
		}
	}
	return mon
}

// nodeReport returns the report on a machine's CSINode. It is empty if there is none.
func (w *world) nodeReport(m *machine, driver string) volume.NodeReport {
	csiNode := fakeapi.Get[storagev1.CSINode](w.api, "", m.name)
	if csiNode == nil || csiNode.Annotations[volume.NodeReportKey(driver)] == "" {
		return volume.NodeReport{}
	}
	return must(volume.ParseNodeReport(csiNode.Annotations[volume.NodeReportKey(driver)]))
}

func (mon *monitor) step() {
	now := time.Now()
	if !now.Before(mon.listAt) {
		mon.listAt = now.Add(nodemonitor.DefaultInterval)
		mon.listMounts()
	}

	for workload, mount := range mon.mounts {
		if !now.Before(mount.checkAt) {
			mon.check(workload, mount)
		}
	}

	for workload := range mon.leaving {
		if mon.m.isStaged(workload) {
			mon.holdUntil = now.Add(holdPollWindow)
		} else {
			mon.leaving.Delete(workload)
		}
	}

	if mon.reachesAPIServer() {
		mon.readHold()
		mon.report()
	}
}

// reachesAPIServer is also true if only the kubelet has exited, because its containers go on.
func (mon *monitor) reachesAPIServer() bool {
	if mon.w.apiDown || mon.m.isSilent() {
		return false
	}
	return !mon.m.cut || mon.m.portWhileCut == portRefuses
}

func (mon *monitor) listMounts() {
	for workload := range mon.mounts {
		if mon.hasEnded(workload) {
			mon.noteUnmount(workload)
		}
	}

	for workload, pod := range mon.m.runs {
		driver, id := mon.w.csiVolumeOf(workload)
		if driver == kube.NFSDriver {
			id += "/" + string(pod)
		}

		if mon.mounts[workload] == nil && mon.drivers.Has(driver) {
			handles := []volume.Handle{mon.drivers.Join(driver, id)}
			if scratch := mon.m.scratchVolumes[workload]; scratch != "" {
				handles = append(handles, mon.drivers.Join(driver, scratch))
			}
			mon.mounts[workload] = &monitoredMount{handles: handles, pod: pod, checkAt: time.Now()}
			mon.leaving.Delete(workload)
		}
	}
}

// csiVolumeOf returns the driver and the handle of a workload's volume.
func (w *world) csiVolumeOf(workload string) (driver, id string) {
	if needsAttachment(workload) {
		return blockDriver, workload
	}
	if w.isOnNFS(workload) {
		return kube.NFSDriver, w.mountNameOf(workload)
	}
	return filesDriver, w.mountNameOf(workload)
}

// hasEnded reports whether a mount is gone. Each pod has its own of an nfs: volume.
func (mon *monitor) hasEnded(workload string) bool {
	runs := mon.m.runs[workload]
	return runs == "" || mon.w.isOnNFS(workload) && runs != mon.mounts[workload].pod
}

// volumeOf returns the handle that all mounts of a volume share.
func (mon *monitor) volumeOf(handle volume.Handle) volume.Handle {
	if mount, isNFS := kube.ParseNFSMount(mon.drivers, handle); isNFS {
		return mount.VolumeHandle(mon.drivers)
	}
	return handle
}

// noteUnmount drops a volume from the report. That is a recovery only for a stale mount.
func (mon *monitor) noteUnmount(workload string) {
	mount := mon.mounts[workload]
	for _, handle := range mount.handles {
		if mount.reason == nodemonitor.ReasonMountBroken {
			mon.recoveredAt[handle] = time.Now()
		} else if mount.reason != "" {
			mon.inherited.Insert(mon.volumeOf(handle))
		}
	}

	delete(mon.mounts, workload)
	mon.leaving.Insert(workload)
	mon.beginPollingHold()
}

func (mon *monitor) beginPollingHold() {
	mon.holdAt = time.Now()
	mon.holdUntil = mon.holdAt.Add(holdPollWindow)
}

// probeMount returns the reason for which I/O on a workload's mount fails, or "".
func (w *world) probeMount(m *machine, workload string) string {
	fenced := !w.storage.admits(m, workload)
	switch {
	case m.cannotKill(workload), fenced && w.writesHang:
		return nodemonitor.ReasonNotResponding
	case m.stale.Has(m.runs[workload]):
		return nodemonitor.ReasonMountBroken
	case m.broken.Has(workload), fenced:
		return nodemonitor.ReasonFilesystemFails
	}
	return ""
}

// check reports an error that two checks in a row have found, and a stall that has outlasted the timeout.
func (mon *monitor) check(workload string, mount *monitoredMount) {
	if mon.hasEnded(workload) {
		mon.noteUnmount(workload)
		return
	}

	now := time.Now()
	switch reason := mon.w.probeMount(mon.m, workload); {
	case reason == "":
		for _, handle := range mount.handles {
			if mount.reason != "" || mon.inherited.Has(mon.volumeOf(handle)) {
				mon.recoveredAt[handle] = now
				mon.inherited.Delete(mon.volumeOf(handle))
			}
		}
		*mount = monitoredMount{handles: mount.handles, pod: mount.pod, checkAt: now.Add(nodemonitor.DefaultInterval)}

	case reason == nodemonitor.ReasonNotResponding:
		// The check that began at checkAt still hangs. An earlier error stays the reason.
		if mount.reason == "" && now.Sub(mount.checkAt) >= nodemonitor.DefaultTimeout {
			mount.reason = reason
		}

	case mount.failedOnce:
		mount.reason = reason
		mount.checkAt = now.Add(failingCheckInterval)

	default:
		mount.failedOnce = true
	}
}

// isStaged reports whether anything of a workload's volume is left on a machine.
func (m *machine) isStaged(workload string) bool {
	return m.runs[workload] != "" || slices.Contains(m.volumesInUse(), uniqueName(workload))
}

// readHold finds out, when that is due, which fenced volumes of the node's hold have left the node.
func (mon *monitor) readHold() {
	node := mon.w.nodes[mon.m.name]
	if node == nil || mon.holdAt.IsZero() || time.Now().Before(mon.holdAt) {
		return
	}

	record := hold.Of(node, mon.drivers.Name()).Record
	mon.clean = nil
	mon.notClean = nil
	for _, held := range record.Volumes {
		if !held.Fenced || held.Handle == "" {
			continue
		}
		if why := mon.findLeftover(held.Handle); why != "" {
			mon.notClean = append(mon.notClean, volume.NotCleanVolume{Handle: held.Handle, Message: why})
		} else {
			mon.clean = append(mon.clean, volume.CleanVolume{Handle: held.Handle, HeldSince: record.HeldSince(held)})
		}
	}

	mon.holdAt = time.Now().Add(holdPollInterval)
	if len(record.Volumes) == 0 && mon.holdAt.After(mon.holdUntil) {
		mon.holdAt = time.Time{}
	}
}

// findLeftover says what the node still has of a volume, or returns "".
func (mon *monitor) findLeftover(handle volume.Handle) string {
	_, name := mon.drivers.Split(handle)
	if attachment := mon.w.attachments[name]; attachment != nil && attachment.Spec.NodeName == mon.m.name {
		return "the volume still has a VolumeAttachment for this node"
	}
	if mon.m.isStaged(name) {
		return "the volume is still mounted"
	}
	return ""
}

// volumes lists the volumes that fail, and then those that have recovered lately.
func (mon *monitor) volumes() (entries []volume.VolumeReport) {
	failing := map[volume.Handle]*volume.Condition{}
	for workload, mount := range mon.mounts {
		if mount.reason == "" {
			continue
		}

		onDisk := needsAttachment(workload)
		kind := volume.Inaccessible
		if mount.reason == nodemonitor.ReasonMountBroken {
			kind = volume.Damaged
		}

		for _, handle := range mount.handles {
			failing[handle] = &volume.Condition{Kind: kind, Reason: mount.reason, OnDisk: onDisk, OnNetwork: !onDisk}
			delete(mon.recoveredAt, handle)
		}
	}
	if len(failing) == 0 && len(mon.recoveredAt) == 0 {
		return nil
	}

	for _, handle := range slices.Sorted(maps.Keys(failing)) {
		entries = append(entries, volume.VolumeReport{Handles: []volume.Handle{handle}, Condition: failing[handle]})
	}

	maps.DeleteFunc(mon.recoveredAt, func(_ volume.Handle, at time.Time) bool { return time.Since(at) >= recoveryReportedFor })
	if len(mon.recoveredAt) > 0 {
		entries = append(entries, volume.VolumeReport{Handles: slices.Sorted(maps.Keys(mon.recoveredAt))})
	}
	return entries
}

// disks lists the mounted disks, and those of the last report.
func (mon *monitor) disks() []string {
	ids := sets.New(mon.written.Disks...)
	for workload, mount := range mon.mounts {
		if needsAttachment(workload) {
			for _, handle := range mount.handles {
				ids.Insert(volume.DiskID(mon.drivers.Split(handle)))
			}
		}
	}
	return sets.List(ids)
}

// report writes the first report and each change. While a volume fails, it also renews the report.
func (mon *monitor) report() {
	volumes := mon.volumes()
	last := mon.written

	disks := mon.disks()

	unchanged := slices.Equal(disks, last.Disks) && reflect.DeepEqual(volumes, last.Volumes) && slices.Equal(mon.clean, last.Clean) && slices.Equal(mon.notClean, last.NotClean)
	failing := len(volumes) > 0 && volumes[0].Condition != nil
	refreshDue := failing && time.Since(last.Time.Time) >= reportRefresh
	if unchanged && !refreshDue && !last.Time.Time.IsZero() {
		return
	}

	report := volume.NodeReport{
		Time: metav1.NowMicro(), Interval: metav1.Duration{Duration: nodemonitor.DefaultInterval},
		Volumes: volumes, Disks: disks, Clean: mon.clean, NotClean: mon.notClean,
	}
	value := must(report.Encode())
	annotate := func(node *storagev1.CSINode) {
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, volume.NodeReportKey(mon.drivers.Name()), value)
	}
	if fakeapi.TryEdit(mon.w.api, "", mon.m.name, annotate) {
		mon.written = report
	}

	if !unchanged {
		mon.w.logf("the monitor of %s reports %s", mon.m.name, value)
	}
}
