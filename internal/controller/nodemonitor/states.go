package nodemonitor

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// failingCheckInterval is how often a volume is checked while it is reported as failing.
	failingCheckInterval = 2 * time.Second
	// keepRecovered is how long a recovery stays in the report.
	keepRecovered = 5 * time.Minute
)

type volumeState struct {
	targets []target
	// mounted is false once no pod of the node has the volume.
	mounted bool
	// startedAt is the start of the running check, or zero.
	startedAt time.Time
	// waitingSince is when its current probe began. The check sets responded after each.
	waitingSince time.Time
	responded    atomic.Bool
	// next is the time of the next check.
	next time.Time
	// last is the failure that the last check found, or nil.
	last *volume.Condition
	// condition is the reported failure, or nil.
	condition *volume.Condition
	// recoveredAt is when the last reported failure ended, or zero.
	recoveredAt time.Time
}

// states has the volumes of the node. It has no clock and no goroutine.
type states struct {
	drivers           volume.Drivers
	interval, timeout time.Duration
	volumes           map[volume.Handle]*volumeState
	// inherited has the volumes that the previous process reported as failing, or whose previous mount failed,
	// until they pass a check.
	inherited sets.Set[volume.Handle]
	// leaving has the volumes that were unmounted, until they are unstaged.
	leaving sets.Set[volume.Handle]
}

func newStates(drivers volume.Drivers, interval, timeout time.Duration) *states {
	return &states{
		drivers: drivers, interval: interval, timeout: timeout, volumes: map[volume.Handle]*volumeState{},
		inherited: sets.New[volume.Handle](), leaving: sets.New[volume.Handle](),
	}
}

// volumeOf returns the handle that all mounts of a volume share. The next mount of an nfs: volume is another pod's.
func (s *states) volumeOf(handle volume.Handle) volume.Handle {
	if mount, isNFS := kube.ParseNFSMount(s.drivers, handle); isNFS {
		return mount.VolumeHandle(s.drivers)
	}
	return handle
}

// inherit loads the failures of the previous process's report. The leader does not treat absence as a
// recovery, so these volumes must be reported explicitly once they are healthy.
func (s *states) inherit(report volume.NodeReport) {
	for _, r := range report.Volumes {
		for _, handle := range r.Handles {
			v := &volumeState{condition: r.Condition}
			if v.damage() != nil {
				s.volumes[handle] = v
			} else if r.Condition != nil {
				s.inherited.Insert(s.volumeOf(handle))
			}
		}
	}
}

// update replaces the targets of all volumes, and reports whether a volume was unmounted.
func (s *states) update(found map[volume.Handle][]target, now time.Time) (unmounted bool) {
	for handle, targets := range found {
		v := s.volumes[handle]
		if v == nil || v.mountedAnew(targets) {
			// A check that hangs on an old mount does not apply to a new one.
			fresh := &volumeState{next: now}
			if v != nil {
				s.inheritFromMount(handle, v)
				fresh.recoveredAt = v.recoveredAt
				fresh.condition = v.damage()
			}
			v = fresh
			s.volumes[handle] = v
		}
		v.targets = targets
		v.mounted = true
		s.leaving.Delete(handle)
	}

	// A volume that is no longer mounted is kept only while the report has its damage or its recovery.
	for handle, v := range s.volumes {
		if _, ok := found[handle]; ok {
			continue
		}
		if v.mounted {
			unmounted = true
			s.leaving.Insert(handle)
			s.inheritFromMount(handle, v)
			v = &volumeState{recoveredAt: v.recoveredAt, condition: v.damage()}
			s.volumes[handle] = v
		}
		if v.condition == nil && !v.recovered(now) {
			delete(s.volumes, handle)
		}
	}
	return unmounted
}

// inheritFromMount remembers that a mount has ended while it failed. Without a report of recovery, the leader would
// evict the next pod that uses the volume on this node, although its mount works.
func (s *states) inheritFromMount(handle volume.Handle, ended *volumeState) {
	if ended.condition != nil && ended.damage() == nil {
		s.inherited.Insert(s.volumeOf(handle))
	}
}

// mountedAnew reports whether the volume was unmounted, or its mounts were replaced during a check.
func (v *volumeState) mountedAnew(targets []target) bool {
	if !v.mounted {
		return true
	}
	return !v.startedAt.IsZero() && remounted(v.targets, targets)
}

// unstage clears the damage of unused volumes once they are unstaged. Until then the next pod would get
// the same broken mount.
func (s *states) unstage(staged func(volume.Handle) bool, now time.Time) {
	for handle, v := range s.volumes {
		if !v.mounted && v.condition != nil && !staged(handle) {
			v.condition = nil
			v.recoveredAt = now
		}
	}
}

// anyLeaving reports whether a volume that was unmounted is still staged.
func (s *states) anyLeaving(staged func(volume.Handle) bool) bool {
	maps.DeleteFunc(s.leaving, func(handle volume.Handle, _ sets.Empty) bool { return !staged(handle) })
	return len(s.leaving) > 0
}

// damage is the volume's condition if only its mount is broken, which outlasts its pods.
func (v *volumeState) damage() *volume.Condition {
	if v.condition != nil && v.condition.Kind == volume.Damaged {
		return v.condition
	}
	return nil
}

// remounted reports whether all previous mounts are gone.
func remounted(before, now []target) bool {
	return !slices.ContainsFunc(before, func(b target) bool {
		return slices.ContainsFunc(now, func(n target) bool {
			if b.path != n.path {
				return false
			}
			raw := b.mount == nil || n.mount == nil
			return raw || podMountOf(b) == podMountOf(n)
		})
	})
}

// start returns the volumes that are due, and records that their checks are running.
func (s *states) start(now time.Time) map[volume.Handle]*volumeState {
	due := map[volume.Handle]*volumeState{}
	for handle, v := range s.volumes {
		if v.mounted && v.startedAt.IsZero() && !v.next.After(now) {
			v.startedAt = now
			v.waitingSince = now
			due[handle] = v
		}
	}
	return due
}

// changes reports whether a result would change the report.
func (s *states) changes(r result) bool {
	v := r.checked
	if r.unknown || s.volumes[r.handle] != v {
		return false
	}
	endsInherited := r.condition == nil && s.inherited.Has(s.volumeOf(r.handle))
	return v.conditionAfter(r.condition) != v.condition || endsInherited
}

// conditionAfter is the condition to report after a check has found c. A failure takes two checks in a
// row. So does the step from a stall to an error, because the leader acts on an error in seconds.
func (v *volumeState) conditionAfter(c *volume.Condition) *volume.Condition {
	switch {
	case c == nil:
		return nil
	case v.last == nil:
		return v.condition
	case isStall(v.last):
		return merged(v.condition, v.last)
	}
	return merged(v.condition, c)
}

// finish handles the result of a check.
func (s *states) finish(r result, now time.Time) {
	v := r.checked
	if s.volumes[r.handle] != v {
		return // it was about a mount that is gone
	}

	v.next = v.startedAt.Add(s.interval)
	v.startedAt = time.Time{}
	if r.unknown {
		return // the result shows neither a failure nor a recovery
	}

	if r.condition == nil {
		v.last = nil
		if v.condition != nil || s.inherited.Has(s.volumeOf(r.handle)) {
			v.condition = nil
			v.recoveredAt = now
			s.inherited.Delete(s.volumeOf(r.handle))
		}
		return
	}

	v.condition = v.conditionAfter(r.condition)
	v.last = r.condition
	if v.condition == nil {
		v.next = now // a failure is reported only after a second check, which need not wait
		return
	}
	v.recoveredAt = time.Time{}
	v.next = now.Add(min(failingCheckInterval, s.interval))
}

// expire fails the volumes whose current probe has timed out.
func (s *states) expire(now time.Time) {
	for _, v := range s.volumes {
		responded := v.responded.Swap(false)
		if responded {
			v.waitingSince = now
		}
		if v.mounted && !v.startedAt.IsZero() && now.Sub(v.waitingSince) >= s.timeout {
			v.condition = withStall(v.condition, notResponding(s.timeout))
			v.recoveredAt = time.Time{}
		}
	}
}

func (v *volumeState) recovered(now time.Time) bool {
	return !v.recoveredAt.IsZero() && now.Sub(v.recoveredAt) < keepRecovered
}

// isShare reports whether another node may mount the volume before this one has unstaged it. That also holds for a FUSE
// mount that is broken, because its daemon has no writes left to flush.
func (v *volumeState) isShare() bool {
	return slices.ContainsFunc(v.targets, func(t target) bool {
		if t.mount == nil {
			return false
		}
		isFUSE := t.mount.FSType == "fuse" || strings.HasPrefix(t.mount.FSType, "fuse.")
		isDeadFUSE := isFUSE && v.damage() != nil && v.damage().Reason == ReasonMountBroken
		return isDeadFUSE || move.IsNetworkFilesystem(t.mount.FSType)
	})
}

func (v *volumeState) isOnDisk() bool {
	return slices.ContainsFunc(v.targets, func(t target) bool { return t.mount != nil && move.IsDiskFilesystem(t.mount.FSType) })
}

// disks returns the value of NodeReport.Disks. A PersistentVolume need not name its filesystem, and a node that has died
// can no longer be asked.
func (s *states) disks() (ids []string) {
	for handle, v := range s.volumes {
		if v.isOnDisk() {
			ids = append(ids, volume.DiskID(s.drivers.Split(handle)))
		}
	}
	slices.Sort(ids)
	return ids
}

// report lists the volumes that fail, or have recovered lately, by condition.
func (s *states) report(now time.Time) (reports []volume.VolumeReport) {
	byCondition := map[volume.Condition][]volume.Handle{}
	var recovered []volume.Handle
	for handle, v := range s.volumes {
		switch {
		case v.condition != nil:
			c := *v.condition
			c.OnNetwork = v.isShare()
			c.OnDisk = v.isOnDisk()
			byCondition[c] = append(byCondition[c], handle)
		case v.recovered(now):
			recovered = append(recovered, handle)
		}
	}
	for c, handles := range byCondition {
		slices.Sort(handles)
		reports = append(reports, volume.VolumeReport{Handles: handles, Condition: &c})
	}
	slices.SortFunc(reports, func(a, b volume.VolumeReport) int {
		return cmp.Or(cmp.Compare(a.Condition.Reason, b.Condition.Reason), cmp.Compare(a.Condition.Message, b.Condition.Message), cmp.Compare(a.Handles[0], b.Handles[0]))
	})
	if len(recovered) > 0 {
		slices.Sort(recovered)
		reports = append(reports, volume.VolumeReport{Handles: recovered})
	}
	return reports
}
