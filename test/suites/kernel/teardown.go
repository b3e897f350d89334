package main

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// awaitReport returns when the volume was first reported with the reason.
func (t *trial) awaitReport(reason string) (at time.Time) {
	t.Await("the report "+reason, func() bool {
		reports := t.guest.api.history(t.handle(), t.faultAt)
		i := slices.IndexFunc(reports, func(r report) bool { return r.Reason == reason })
		if i >= 0 {
			at = t.faultAt.Add(reports[i].At)
		}
		return i >= 0
	})
	return at
}

// fence takes a volume with an unwritten block off the node while its paths are cut, and then restores
// them. Nothing may reach the storage after the monitor has reported the volume as clean.
func fence(unmountFlags int) step {
	return steps(openWriter, cut, killWithDirtyBlock, unmount(unmountFlags), forgetVolume, at(100), restore, requireNoWriteAfterClean)
}

// forceAfterSend is fence with a forced unmount, for a block that the kernel has already handed to its socket.
func forceAfterSend(t *trial) {
	sendBlock := func(t *trial) { t.require(t.writer.write(send), "the application has ended") }
	steps(openWriter, cut, sendBlock, killWithDirtyBlock, unmount(unix.MNT_DETACH|unix.MNT_FORCE), forgetVolume, at(100), restore, requireNoWriteAfterClean)(t)
}

func killWithDirtyBlock(t *trial) {
	t.require(t.writer.write(leaveDirty), "the application has ended")
	at(30)(t)
	t.writer.stop(t.faultAt)
	t.Wait(5*time.Second, t.writer.ended) // its exit may hang
	t.guest.api.hold(t.driver(), t.Name)
}

func requireNoWriteAfterClean(t *trial) {
	cleanAt := t.awaitReport(clean)
	t.Wait(2*time.Minute, nil) // TCP's longest pause between retransmissions
	content, readErr := os.ReadFile(t.backing)
	stat, err := os.Stat(t.backing)
	if t.Check(errors.Join(readErr, err)); t.Err != nil {
		return
	}
	if bytes.Contains(content, block(leaveDirty)) || bytes.Contains(content, block(send)) {
		t.require(stat.ModTime().After(t.faultAt), "the storage does not record the time of a write")
		t.notef("the old block is written; last write at %s", seconds(stat.ModTime().Sub(t.faultAt)))
	} else {
		t.notef("the old block is discarded")
	}
	t.require(stat.ModTime().Before(cleanAt), "the volume was written after it was reported clean")
}

// hangProbe cuts the paths of a volume whose transport is slow to notice, so that a probe starts in time to
// hang.
func hangProbe(t *trial) { steps(cut, at(90))(t) }

// exitsOnlyAfter checks that a hanging probe keeps the monitor from ending, and that the remedy frees it.
func exitsOnlyAfter(remedy step) step {
	return steps(terminateMonitor, func(t *trial) {
		t.require(!t.Wait(30*time.Second, t.monitor.ended), "the monitor has ended although its probe should hang")
	}, remedy, awaitExit)
}

func awaitExit(t *trial) {
	began := time.Now()
	t.require(t.Wait(30*time.Second, t.monitor.ended), "the monitor does not end")
	t.notef("the monitor ends in %s s", seconds(time.Since(began)))
}

func unmountPod(t *trial) { t.Checkf(unix.Unmount(t.podPath(), 0), "unmounting the pod's path") }

// forceUnmountPod checks that a hanging probe keeps an NFS mount busy, and that "umount -f" frees it.
func forceUnmountPod(t *trial) {
	t.require(errors.Is(unix.Unmount(t.podPath(), 0), unix.EBUSY), "the mount is not busy although a probe should hang")
	t.Await("umount -f to succeed", func() bool { return unix.Unmount(t.podPath(), unix.MNT_FORCE) == nil })
}

func removeMap(t *trial) { t.Exec("dmsetup remove %s", t.mapName()) }
