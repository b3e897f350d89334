package model

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// This file has the time that a fence takes, and that a pod takes to stop.

// durations are those of a world. With the zero value, each takes one step.
type durations struct {
	// fenceTakes is the time of each detach, of each network fence and of each "off".
	fenceTakes time.Duration
	// fenceCutsLate is true if the node writes until the end of that time. Otherwise only the confirmation is late.
	fenceCutsLate bool
	// stopTakes is how long a deleted pod goes on running, unless its grace period ends first.
	stopTakes time.Duration
}

func (d durations) String() string {
	return fmt.Sprintf("{fenceTakes:%v fenceCutsLate:%v stopTakes:%v}", d.fenceTakes, d.fenceCutsLate, d.stopTakes)
}

func (h *history) drawDurations() durations {
	return durations{
		fenceTakes:    oneOf(h, h.seconds(1, 5), h.seconds(5, 30), h.seconds(30, 60)),
		fenceCutsLate: h.oneIn(2),
		stopTakes:     oneOf(h, h.seconds(1, 5), h.seconds(5, 30), 30*time.Second),
	}
}

// fenceTarget is what a fence takes from a machine.
type fenceTarget struct {
	machine *machine
	// what is the name of a volume, or one of the constants below.
	what string
}

const (
	itsPower     = "its power"
	itsAddresses = "its addresses"
)

// slowFence is a fence that has taken more than one step. It goes on if its caller gives up.
type slowFence struct {
	fenceTarget
	began, ends time.Time
	// confirmed is true once a caller has been told of its end.
	confirmed bool
}

// advanceFence begins a fence unless it is under way or in effect, and calls cut when the fence takes effect. It
// returns how long the caller has yet to wait, and must be called again after that.
func (w *world) advanceFence(target fenceTarget, isInEffect bool, cut func()) (left time.Duration) {
	fence := w.unconfirmedFence(target)
	if fence == nil && !isInEffect && w.fenceTakes > time.Second {
		w.logf("a fence begins to take %s from %s", target.what, target.machine.name)
		fence = &slowFence{fenceTarget: target, began: time.Now(), ends: time.Now().Add(w.fenceTakes - time.Second)}
		w.slowFences = append(w.slowFences, fence)
	}

	if fence != nil {
		left = max(0, time.Until(fence.ends))
		fence.confirmed = left == 0
	}
	if left == 0 || !w.fenceCutsLate {
		cut()
	}
	return left
}

func (w *world) unconfirmedFence(target fenceTarget) *slowFence {
	for _, fence := range w.slowFences {
		if fence.fenceTarget == target && !fence.confirmed {
			return fence
		}
	}
	return nil
}

// awaitFence is a call to a driver or a device. It runs advance, which must call advanceFence, under the world's lock.
func (w *world) awaitFence(ctx context.Context, advance func() time.Duration) error {
	for {
		var left time.Duration
		w.do(func() { left = advance() })
		if left == 0 {
			return nil
		}

		if err := pause(ctx, left); err != nil {
			return err
		}
	}
}

// hasFenceUnderWay reports whether the storage or a device is at work on a workload's volume, or on a machine that has its
// pod or its attachment. That lasts for fenceTakes, however long ha-sidecar needs to learn of the end.
func (w *world) hasFenceUnderWay(workload string) bool {
	return slices.ContainsFunc(w.slowFences, func(fence *slowFence) bool {
		switch {
		case !time.Now().Before(fence.ends):
			return false
		case fence.what == itsPower, fence.what == itsAddresses:
			return w.hasPodOrAttachmentOn(fence.machine, workload)
		}
		return slices.Contains(fence.machine.withScratchVolume(workload), fence.what)
	})
}

// endOfFences returns when the fences of a machine end that have begun by a deadline, or that deadline if it is later.
func (w *world) endOfFences(m *machine, deadline time.Time) time.Time {
	end := deadline
	for _, fence := range w.slowFences {
		if fence.machine == m && !fence.began.After(deadline) && fence.ends.After(end) {
			end = fence.ends
		}
	}
	return end
}

// takesTimeToStop reports whether the containers of a deleted pod still run. Its first call is the kubelet's SIGTERM.
func (w *world) takesTimeToStop(m *machine, workload string) bool {
	pod := w.findPod(m.runs[workload])
	if pod == nil || !move.IsStopping(pod) {
		return false
	}

	if w.stopsAt[pod.UID].IsZero() {
		w.stopsAt[pod.UID] = time.Now().Add(min(w.stopTakes, graceLeftTo(pod)))
	}
	return graceLeftTo(pod) > 0 && time.Now().Before(w.stopsAt[pod.UID])
}

// hasStoppingPod reports whether a pod of a workload has had its SIGTERM, and still runs.
func (w *world) hasStoppingPod(workload string) bool {
	return slices.ContainsFunc(w.machines, func(m *machine) bool { return time.Now().Before(w.stopsAt[m.runs[workload]]) })
}
