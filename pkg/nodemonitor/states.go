package nodemonitor

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// checkAgain is the time between two examinations of a volume that is reported to fail.
	checkAgain = 2 * time.Second
	// failuresNeeded is how many examinations in a row have to fail. After one the next follows
	// at once.
	failuresNeeded = 2
	// keepRecovered is how long a report says that a volume has recovered.
	keepRecovered = 5 * time.Minute
)

// state is what is known of one volume.
type state struct {
	places []place
	// mounted is false once no pod of the node has the volume.
	mounted bool
	// startedAt is when the examination under way began; zero: none is.
	startedAt time.Time
	// waitingSince is when its current probe began. The examination sets responded after each.
	waitingSince time.Time
	responded    atomic.Bool
	// next is when the volume is to be examined.
	next     time.Time
	failures int
	// condition is what is reported; nil: the volume is well, or not known to fail.
	condition *volume.Condition
	// recoveredAt is when a reported condition ended; zero: none did lately.
	recoveredAt time.Time
}

// states has the volumes of the node. It has no clock and no goroutine.
type states struct {
	interval, timeout time.Duration
	volumes           map[volume.Handle]*state
	// inherited are the volumes that an earlier process reported to fail, until they are found well.
	inherited sets.Set[volume.Handle]
}

func newStates(interval, timeout time.Duration) *states {
	return &states{interval: interval, timeout: timeout, volumes: map[volume.Handle]*state{}, inherited: sets.New[volume.Handle]()}
}

// inherit notes the failures in an earlier process's report. The leader does not take silence for
// a recovery, so these volumes have to be reported as healthy if they are.
func (s *states) inherit(report volume.NodeReport) {
	for _, r := range report.Volumes {
		for _, handle := range r.Handles {
			if v := (&state{condition: r.Condition}); v.damage() != nil {
				s.volumes[handle] = v
			} else if r.Condition != nil {
				s.inherited.Insert(handle)
			}
		}
	}
}

// update replaces the places of all volumes. It reports whether a volume has left the node.
func (s *states) update(found map[volume.Handle][]place, now time.Time) (left bool) {
	for handle, places := range found {
		v := s.volumes[handle]
		if v == nil || !v.mounted || !v.startedAt.IsZero() && remounted(v.places, places) {
			// An examination that hangs in an old mount says nothing about a new one.
			fresh := &state{next: now}
			if v != nil {
				fresh.recoveredAt, fresh.condition = v.recoveredAt, v.damage()
			}
			s.volumes[handle], v = fresh, fresh
		}
		v.places, v.mounted = places, true
	}
	for handle, v := range s.volumes {
		if _, ok := found[handle]; ok {
			continue
		}
		if v.mounted {
			left = true
			v = &state{recoveredAt: v.recoveredAt, condition: v.damage()}
			s.volumes[handle] = v
		}
		if v.condition == nil && !v.recovered(now) {
			delete(s.volumes, handle)
		}
	}
	return left
}

// unstage ends the damage of volumes that no pod has, once they are unstaged: until then the
// next pod would get the same broken mount.
func (s *states) unstage(staged func(volume.Handle) bool, now time.Time) {
	for handle, v := range s.volumes {
		if !v.mounted && v.condition != nil && !staged(handle) {
			v.condition, v.recoveredAt = nil, now
		}
	}
}

// damage is the volume's condition if only its mount is broken, which outlasts its pods.
func (v *state) damage() *volume.Condition {
	if v.condition != nil && v.condition.Kind == volume.Damaged {
		return v.condition
	}
	return nil
}

// remounted reports whether none of the mounts is there any more.
func remounted(before, now []place) bool {
	return !slices.ContainsFunc(before, func(b place) bool {
		return slices.ContainsFunc(now, func(n place) bool {
			return b.path == n.path && (b.mount == nil || n.mount == nil || b.mount.ID == n.mount.ID)
		})
	})
}

// start returns the volumes that are to be examined now, and notes that they are.
func (s *states) start(now time.Time) map[volume.Handle]*state {
	due := map[volume.Handle]*state{}
	for handle, v := range s.volumes {
		if v.mounted && v.startedAt.IsZero() && !v.next.After(now) {
			v.startedAt, v.waitingSince = now, now
			due[handle] = v
		}
	}
	return due
}

// changes reports whether a result changes what is reported. Then the volume must still be
// mounted: while it is being unmounted, any answer may come.
func (s *states) changes(r result) bool {
	v := r.of
	if r.unknown || s.volumes[r.handle] != v {
		return false
	}
	if r.condition == nil {
		return v.condition != nil || s.inherited.Has(r.handle)
	}
	return v.condition == nil && v.failures+1 >= failuresNeeded
}

// finish handles the result of an examination.
func (s *states) finish(r result, now time.Time) {
	v := r.of
	if s.volumes[r.handle] != v {
		return // it was about a mount that is gone
	}
	v.next = v.startedAt.Add(s.interval)
	v.startedAt = time.Time{}
	switch {
	case r.unknown:
	case r.condition == nil:
		v.failures = 0
		if v.condition != nil || s.inherited.Has(r.handle) {
			v.condition, v.recoveredAt = nil, now
			s.inherited.Delete(r.handle)
		}
	default:
		v.failures++
		v.next = now
		if v.failures >= failuresNeeded || v.condition != nil {
			// A message that changes each time is no news, and each report costs a write.
			if v.condition == nil || v.condition.Kind != r.condition.Kind || v.condition.Reason != r.condition.Reason {
				v.condition = r.condition
			}
			v.recoveredAt = time.Time{}
			v.next = now.Add(min(checkAgain, s.interval))
		}
	}
}

// expire has those volumes fail on which a probe takes too long.
func (s *states) expire(now time.Time) {
	for _, v := range s.volumes {
		if v.responded.Swap(false) {
			v.waitingSince = now
		}
		inaccessible := v.condition != nil && v.condition.Kind == volume.Inaccessible
		if v.mounted && !inaccessible && !v.startedAt.IsZero() && now.Sub(v.waitingSince) >= s.timeout {
			v.condition, v.recoveredAt = notResponding(s.timeout), time.Time{}
			v.failures = failuresNeeded
		}
	}
}

func (v *state) recovered(now time.Time) bool {
	return !v.recoveredAt.IsZero() && now.Sub(v.recoveredAt) < keepRecovered
}

// report lists the volumes that fail, or have recovered lately, by condition.
func (s *states) report(now time.Time) (reports []volume.VolumeReport) {
	byCondition := map[volume.Condition][]volume.Handle{}
	var recovered []volume.Handle
	for handle, v := range s.volumes {
		switch {
		case v.condition != nil:
			byCondition[*v.condition] = append(byCondition[*v.condition], handle)
		case v.recovered(now):
			recovered = append(recovered, handle)
		}
	}
	conditions := slices.SortedFunc(maps.Keys(byCondition), func(a, b volume.Condition) int {
		return cmp.Or(cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.Message, b.Message), cmp.Compare(a.Kind, b.Kind))
	})
	for _, c := range conditions {
		handles := byCondition[c]
		slices.Sort(handles)
		reports = append(reports, volume.VolumeReport{Handles: handles, Condition: &c})
	}
	if len(recovered) > 0 {
		slices.Sort(recovered)
		reports = append(reports, volume.VolumeReport{Handles: recovered})
	}
	return reports
}
