package main

import (
	"cmp"
	"slices"

	"golang.org/x/sys/unix"
)

// testCase is one volume and one fault.
type testCase struct {
	name string
	// fault describes the case to a reader.
	fault   string
	storage step
	inject  step
	monitor monitorKind
	round   round
	// idle keeps the application from writing until a step says so.
	idle    bool
	outcome outcome
	want    expectation
	// limit names what the monitor cannot do here. docs/setup/node-monitor.md must say so too.
	limit string
}

// round separates the faults of the one NFS server from each other, and from the other cases.
type round int

const (
	together round = iota
	serverStops
	serverRestarts
	// withoutDriver and serverAway have the "nfs:" volumes.
	withoutDriver
	serverAway
)

func allCases() []testCase {
	away := shared(restartServer(180))
	return slices.Concat(filesystemCases(), iscsiCases(), multipathCases(), nvmeCases(), nfsCases("3"), nfsCases("4.2"), nfsServerCases(),
		shareCases("3", away), shareCases("4.2", away), teardownCases())
}

// mayStall is for a pause so short that the monitor may or may not see it.
var mayStall = expectation{reasons: []string{stall}}

// remountFails is the limit of a report that lets the pod return to its node.
const remountFails = "reported as if a new mount would help"

// endsEarly is the limit of a mount that works again, while the application's open file does not.
const endsEarly = "the report ends, though the open file stays stale"

// deadExt4 is read-only on Linux 6.1, and shut down on 6.12.
func deadExt4(seconds int) expectation { return by(seconds, readOnly, mountBroken) }

func filesystemCases() []testCase {
	disk, strict, pool := steps(iscsi(), ext4()), steps(iscsi(), ext4("errors=remount-ro")), steps(thin, ext4())
	frozen := steps(freeze, at(50), thaw)
	return []testCase{
		{name: "ext4-healthy", fault: "none", storage: disk, outcome: ridesOut},
		{name: "ext4-healthy-probe", fault: "none", storage: disk, monitor: writeProbe, outcome: ridesOut},
		{name: "ext4-continue", fault: "an error under errors=continue", storage: disk, inject: recordError, outcome: ridesOut},
		{name: "ext4-error", fault: "an error under errors=remount-ro", storage: strict, inject: recordError, outcome: dead, want: deadExt4(20)},
		{name: "ext4-error-probe", fault: "an error under errors=remount-ro", storage: strict, inject: recordError, monitor: writeProbe, outcome: dead, want: deadExt4(20)},
		{name: "ext4-error-unpriv", fault: "an error under errors=remount-ro", storage: strict, inject: recordError, monitor: unprivileged, outcome: dead, want: deadExt4(20)},
		{name: "ext4-shutdown", fault: "shut down", storage: disk, inject: shutDown, outcome: dead, want: by(20, mountBroken)},
		{name: "xfs-shutdown", fault: "shut down", storage: steps(iscsi(), xfs), inject: shutDown, outcome: dead, want: by(20, mountBroken)},
		{name: "ext4-freeze", fault: "frozen for 50 s", storage: disk, inject: frozen, outcome: ridesOut},
		{name: "ext4-freeze-probe", fault: "frozen for 50 s", storage: disk, inject: frozen, monitor: writeProbe, outcome: ridesOut, want: by(30, stall)},
		{name: "thin-grown", fault: "the pool is full for 50 s", storage: pool, inject: steps(fillPool, at(50), growPool), outcome: ridesOut},
		{name: "thin-full", fault: "the pool stays full", storage: pool, inject: fillPool, outcome: dead, want: deadExt4(110)},
	}
}

func iscsiCases() []testCase {
	disk, impatient := steps(iscsi(), ext4()), steps(iscsi("node.session.timeo.replacement_timeout = 15"), ext4())
	encrypted, contested := steps(iscsi(), luks, ext4()), steps(iscsi(), otherHost)
	return []testCase{
		{name: "iscsi-8", fault: "path cut for 8 s", storage: disk, inject: outage(8), outcome: ridesOut, want: mayStall},
		{name: "iscsi-23", fault: "path cut for 23 s", storage: disk, inject: outage(23), outcome: ridesOut, want: mayStall},
		{name: "iscsi-47", fault: "path cut for 47 s", storage: disk, inject: outage(47), outcome: ridesOut, want: by(30, stall)},
		{name: "iscsi-110", fault: "path cut for 110 s", storage: disk, inject: outage(110), outcome: ridesOut, want: by(30, stall)},
		{name: "iscsi-47-unpriv", fault: "path cut for 47 s", storage: disk, inject: outage(47), monitor: unprivileged, outcome: ridesOut, want: by(30, stall)},
		{name: "iscsi-170", fault: "path cut for 170 s", storage: disk, inject: outage(170), outcome: dead, want: deadExt4(200)},
		{name: "iscsi-170-unpriv", fault: "path cut for 170 s", storage: disk, inject: outage(170), monitor: unprivileged, outcome: dead, want: deadExt4(200)},
		{name: "iscsi-170-xfs", fault: "path cut for 170 s", storage: steps(iscsi(), xfs), inject: outage(170), outcome: dead, want: by(200, mountBroken)},
		{name: "iscsi-170-raw", fault: "path cut for 170 s", storage: iscsi(), inject: outage(170), outcome: interrupted, want: by(145, deviceOffline)},
		{name: "iscsi-170-lvm", fault: "path cut for 170 s", storage: steps(iscsi(), lvm, ext4()), inject: outage(170), outcome: dead, want: deadExt4(200)},
		{name: "iscsi-170-luks", fault: "path cut for 170 s", storage: encrypted, inject: outage(170), outcome: dead, want: deadExt4(200)},
		{name: "iscsi-170-luks-unpriv", fault: "path cut for 170 s", storage: encrypted, inject: outage(170), monitor: unprivileged, outcome: dead, want: deadExt4(200)},
		{name: "iscsi-timeout", fault: "path cut for 60 s, replacement_timeout 15", storage: impatient, inject: outage(60), outcome: dead, want: deadExt4(90)},
		{name: "iscsi-idle", fault: "path cut, no write for 200 s", storage: disk, inject: steps(cut, at(200), keepWriting), idle: true, outcome: dead, want: by(145, deviceOffline)},
		{name: "iscsi-deleted", fault: "the disk is deleted", storage: disk, inject: deleteDisk, outcome: dead, want: by(20, deviceOffline)},
		{name: "iscsi-unmapped", fault: "the LUN is unmapped", storage: disk, inject: unmapLUN, outcome: dead, want: by(20, deviceFails)},
		{name: "reserved-ext4", fault: "another host reserves Write Exclusive", storage: steps(contested, ext4()), inject: reserve(writeExclusive), outcome: dead, want: deadExt4(25), limit: remountFails},
		{name: "reserved-xfs", fault: "another host reserves Write Exclusive", storage: steps(contested, xfs), inject: reserve(writeExclusive), outcome: dead, want: by(50, mountBroken), limit: remountFails},
		{name: "reserved-raw", fault: "another host reserves Write Exclusive", storage: contested, inject: reserve(writeExclusive), outcome: dead, limit: "not seen"},
		{name: "reserved-standby", fault: "another host reserves Exclusive Access, idle raw block", storage: contested, inject: reserve(exclusiveAccess), outcome: unused},
	}
}

func multipathCases() []testCase {
	queues, retries, fails := steps(multipath("queue"), ext4()), steps(multipath("18"), ext4()), steps(multipath("fail"), ext4())
	return []testCase{
		{name: "multipath-first", fault: "the first of two paths cut", storage: queues, inject: cutPath(0), outcome: ridesOut, want: mayStall},
		{name: "multipath-second", fault: "the second of two paths cut", storage: queues, inject: cutPath(1), outcome: ridesOut, want: mayStall},
		{name: "multipath-48", fault: "both paths cut for 48 s, no_path_retry queue", storage: queues, inject: outage(48), outcome: ridesOut, want: by(30, stall)},
		{name: "multipath-48-unpriv", fault: "both paths cut for 48 s, no_path_retry queue", storage: queues, inject: outage(48), monitor: unprivileged, outcome: ridesOut, want: by(30, stall)},
		{name: "multipath-105", fault: "both paths cut for 105 s, no_path_retry queue", storage: queues, inject: outage(105), outcome: ridesOut, want: by(30, stall)},
		{name: "multipath-170", fault: "both paths cut for 170 s, no_path_retry queue", storage: queues, inject: outage(170), outcome: interrupted, want: by(30, stall)},
		{name: "multipath-lost", fault: "both paths cut, no_path_retry queue", storage: queues, inject: cut, outcome: dead, want: by(30, stall)},
		{name: "multipath-retry-48", fault: "both paths cut for 48 s, no_path_retry 18", storage: retries, inject: outage(48), outcome: ridesOut, want: by(30, stall)},
		{name: "multipath-retry-170", fault: "both paths cut for 170 s, no_path_retry 18", storage: retries, inject: outage(170), outcome: dead, want: deadExt4(200)},
		{name: "multipath-fail", fault: "both paths cut for 48 s, no_path_retry fail", storage: fails, inject: outage(48), outcome: dead, want: deadExt4(80)},
		{name: "multipath-fail-unpriv", fault: "both paths cut for 48 s, no_path_retry fail", storage: fails, inject: outage(48), monitor: unprivileged, outcome: dead, want: deadExt4(80)},
	}
}

func nvmeCases() []testCase {
	single, double := steps(nvme(1), ext4()), steps(nvme(2), ext4())
	const givesUp = "ctrl_loss_tmo=30"
	return []testCase{
		{name: "nvme-first", fault: "the first of two paths cut", storage: double, inject: cutPath(0), outcome: ridesOut, want: mayStall},
		{name: "nvme-second", fault: "the second of two paths cut", storage: double, inject: cutPath(1), outcome: ridesOut, want: mayStall},
		{name: "nvme-first-removed", fault: "the first of two paths cut, ctrl_loss_tmo 30", storage: steps(nvme(2, givesUp), ext4()), inject: cutPath(0), outcome: ridesOut, want: mayStall},
		{name: "nvme-both-48", fault: "both paths cut for 48 s", storage: double, inject: outage(48), outcome: ridesOut, want: by(30, stall)},
		{name: "nvme-25", fault: "path cut for 25 s", storage: single, inject: outage(25), outcome: ridesOut, want: mayStall},
		{name: "nvme-105", fault: "path cut for 105 s", storage: single, inject: outage(105), outcome: ridesOut, want: by(30, stall)},
		{name: "nvme-170", fault: "path cut for 170 s", storage: single, inject: outage(170), outcome: interrupted, want: by(30, stall)},
		{name: "nvme-170-unpriv", fault: "path cut for 170 s", storage: single, inject: outage(170), monitor: unprivileged, outcome: interrupted, want: by(30, stall)},
		{name: "nvme-ana", fault: "ANA inaccessible for 40 s", storage: single, inject: steps(anaState("inaccessible"), at(40), anaState("optimized")), outcome: ridesOut, want: by(30, stall)},
		{name: "nvme-fast-fail", fault: "path cut for 48 s, fast_io_fail_tmo 5", storage: steps(nvme(1, "fast_io_fail_tmo=5"), ext4()), inject: outage(48), outcome: dead, want: deadExt4(80)},
		{name: "nvme-removed", fault: "path cut for 100 s, ctrl_loss_tmo 30", storage: steps(nvme(1, givesUp), ext4()), inject: outage(100), outcome: dead, want: by(80, deviceOffline)},
		{name: "nvme-removed-unpriv", fault: "path cut for 100 s, ctrl_loss_tmo 30", storage: steps(nvme(1, givesUp), ext4()), inject: outage(100), monitor: unprivileged, outcome: dead, want: by(80, deviceOffline)},
		{name: "nvme-removed-raw", fault: "path cut for 100 s, ctrl_loss_tmo 30", storage: nvme(1, givesUp), inject: outage(100), outcome: dead, want: by(80, deviceOffline)},
	}
}

func nfsCases(version string) []testCase {
	name, hard, turnReadOnly := "nfs"+version, nfs(version, "hard"), export("ro,no_root_squash")
	soft := testCase{name: name + "-soft", fault: "path cut for 100 s, soft mount", storage: nfs(version, softMount), inject: outage(100), outcome: interrupted, want: by(90, filesystemFails)}
	removed := testCase{name: name + "-removed", fault: "the directory is removed", storage: hard, inject: removeDirectory, outcome: dead, want: by(20, mountBroken), limit: remountFails}
	if version != "3" {
		// With a session, a soft mount takes about 100 s to fail, and the server keeps a file that is open.
		soft.fault, soft.inject, soft.outcome, soft.want = "path cut, soft mount", cut, dead, by(30, stall)
		removed.outcome, removed.limit = ridesOut, "moved, though its open file still works"
	}
	return []testCase{
		{name: name + "-45", fault: "path cut for 45 s", storage: hard, inject: outage(45), outcome: ridesOut, want: by(30, stall)},
		{name: name + "-95", fault: "path cut for 95 s", storage: hard, inject: outage(95), outcome: ridesOut, want: by(30, stall)},
		{name: name + "-lost", fault: "path cut", storage: hard, inject: cut, outcome: dead, want: by(30, stall)},
		soft,
		{name: name + "-unexported", fault: "the export is removed", storage: hard, inject: unexport, outcome: dead, want: by(20, mountBroken), limit: remountFails},
		removed,
		{name: name + "-readonly", fault: "the export turns read-only", storage: hard, inject: turnReadOnly, outcome: dead, limit: "seen only by the write probe"},
		{name: name + "-readonly-probe", fault: "the export turns read-only", storage: hard, inject: turnReadOnly, monitor: writeProbe, outcome: dead, want: by(20, readOnly)},
		{name: name + "-squash", fault: "none; root_squash and mode 0700", storage: steps(hard, private), outcome: unused},
		{name: name + "-squash-probe", fault: "none; root_squash and mode 0700", storage: steps(hard, private), monitor: writeProbe, outcome: unused},
		{name: name + "-squash-lost", fault: "path cut; root_squash and mode 0700", storage: steps(hard, private), inject: cut, outcome: unused, want: by(30, stall)},
	}
}

func nfsServerCases() []testCase {
	v3, v4, stop, grace := nfs("3", "hard"), nfs("4.2", "hard"), shared(restartServer(42)), shared(fullGracePeriod)
	return []testCase{
		{name: "nfs3-stopped", fault: "the server stops for 42 s", storage: v3, inject: stop, round: serverStops, outcome: ridesOut, want: by(30, stall)},
		{name: "nfs4.2-stopped", fault: "the server stops for 42 s", storage: v4, inject: stop, round: serverStops, outcome: ridesOut, want: by(30, stall)},
		{name: "nfs4.2-grace", fault: "a restart of 5 s, and a grace period of 90 s", storage: v4, inject: grace, round: serverRestarts, outcome: ridesOut, want: mayStall},
		{name: "nfs4.2-grace-probe", fault: "a restart of 5 s, and a grace period of 90 s", storage: v4, inject: grace, round: serverRestarts, monitor: writeProbe, outcome: ridesOut, want: by(30, stall)},
	}
}

// shareCases have "nfs:" volumes. away stops the server for the cases of both versions.
func shareCases(version string, away step) []testCase {
	name, pv, stale := "share"+version, nfsShare(version, "pv"), by(20, mountBroken)
	cases := []testCase{
		{name: name + "-recreated", fault: "the export is recreated", storage: pv, inject: recreateExport, outcome: dead, want: stale},
		{name: name + "-away", fault: "the server stops for 180 s", storage: pv, inject: away, round: serverAway, outcome: interrupted, want: by(30, stall)},
		{name: name + "-beside", fault: "the export is recreated; another pod mounts it at 40", storage: pv,
			inject: steps(recreateExport, at(40), startSuccessor, requireNeighbourUnharmed), outcome: dead, want: stale},
		{name: name + "-beside-fsid", fault: "the export is recreated with another fsid; another pod mounts it at 40", storage: pv,
			inject: steps(changeFSID, recreateExport, at(40), startSuccessor, requireNeighbourUnharmed), outcome: dead, want: stale},
		{name: name + "-top", fault: "the top of an export is mounted; the export is recreated", storage: steps(pv, topOfExport),
			inject: steps(recreateExport, at(200), requireReopenWorks), outcome: dead, limit: "not seen"},
		{name: name + "-top-late", fault: "the top of an export is mounted; the export is removed, and recreated at 30; another pod mounts it at 40", storage: steps(pv, topOfExport),
			inject: steps(unexport, at(30), newExport, at(40), startSuccessor), outcome: dead, want: stale, limit: endsEarly},
		{name: name + "-name-pv", fault: "a PersistentVolume's export is recreated; another pod's inline volume has its name", storage: steps(pv, namesake("inline")),
			inject: steps(recreateExport, requireNeighbourUnharmed), outcome: dead, want: stale},
		{name: name + "-name-inline", fault: "an inline volume's export is recreated; another pod's PersistentVolume has its name", storage: steps(nfsShare(version, "inline"), namesake("pv")),
			inject: steps(recreateExport, requireNeighbourUnharmed), outcome: dead, want: stale},
		{name: name + "-unmount", fault: "the export is recreated; the kubelet unmounts it at 40", storage: pv,
			inject: steps(openWriter, keepWriting, recreateExport, at(40), deletePod, requireReportEnds), outcome: unused, want: stale},
		{name: name + "-hang", fault: "path cut for 95 s; another server's export is mounted at 40 and recreated at 60", storage: steps(otherServer(version), pv),
			inject: steps(cut, at(40), breakNeighbourDuringHang, at(95), restore), outcome: ridesOut, want: by(30, stall)},
		{name: name + "-source", fault: "none; a server and a path are spelled in several ways", storage: pv, inject: compareSources(version), outcome: ridesOut},
	}
	for i := range cases {
		cases[i].monitor = cluster
		cases[i].round = cmp.Or(cases[i].round, withoutDriver)
	}
	return cases
}

func teardownCases() []testCase {
	const slowPing, blocksExit = "node.conn[0].timeo.noop_out_timeout = 20", "the monitor cannot end before the remedy"
	queues, stays := steps(multipath("queue"), ext4()), by(100, notClean)
	cases := []testCase{
		{name: "fenced-umount", fault: "fenced on multipath; umount", storage: queues, inject: fence(0), want: stays},
		{name: "fenced-lazy", fault: "fenced on multipath; umount -l", storage: queues, inject: fence(unix.MNT_DETACH), want: stays},
		{name: "fenced-xfs", fault: "fenced on NVMe; umount -l", storage: steps(nvme(1), xfs), inject: fence(unix.MNT_DETACH), want: stays},
		{name: "fenced-raw", fault: "fenced on multipath; umount -l", storage: multipath("queue"), inject: fence(unix.MNT_DETACH), want: stays},
		{name: "fenced-nfs3", fault: "fenced; umount -l", storage: nfs("3", "hard"), inject: fence(unix.MNT_DETACH), want: stays},
		{name: "fenced-nfs4.2", fault: "fenced; umount -l", storage: nfs("4.2", "hard"), inject: fence(unix.MNT_DETACH), want: stays},
		{name: "fenced-nfs3-force", fault: "fenced; umount -f -l", storage: nfs("3", "hard"), inject: fence(unix.MNT_DETACH | unix.MNT_FORCE), want: by(300, clean)},
		{name: "fenced-nfs3-sent", fault: "fenced after a write was sent; umount -f -l", storage: nfs("3", "hard"), inject: forceAfterSend, want: stays},
		{name: "fenced-nfs4.2-sent", fault: "fenced after a write was sent to port 20049; umount -f -l", storage: nfsOnOwnPort, inject: forceAfterSend, want: stays},
		{name: "exit-queueing", fault: "the monitor starts while a raw map queues; the map is removed; SIGTERM", storage: multipath("queue"), monitor: own,
			inject: steps(cut, at(60), startMonitor, at(90), unmountPod, removeMap, terminateMonitor, awaitExit), want: by(75, stall)},
		{name: "exit-iscsi", fault: "a probe hangs; the pod's path is unmounted; SIGTERM; the disk is deleted", storage: steps(iscsi(slowPing), ext4()), monitor: own,
			inject: steps(startMonitor, hangProbe, unmountPod, exitsOnlyAfter(deleteDisk)), want: by(35, stall), limit: blocksExit},
		{name: "exit-multipath", fault: "a probe hangs on a raw map; SIGTERM; multipathd disablequeueing", storage: multipath("queue", slowPing), monitor: own,
			inject: steps(startMonitor, hangProbe, exitsOnlyAfter(disableQueueing)), want: by(35, stall), limit: blocksExit},
		{name: "exit-nvme", fault: "a probe hangs; SIGTERM; nvme disconnect", storage: steps(nvme(1, "keep_alive_tmo=40"), ext4()), monitor: own,
			inject: steps(startMonitor, hangProbe, exitsOnlyAfter(disconnect)), want: by(35, stall), limit: blocksExit},
		{name: "exit-nfs", fault: "a probe hangs; SIGTERM", storage: nfs("4.2", "hard"), monitor: own,
			inject: steps(startMonitor, hangProbe, terminateMonitor, awaitExit), want: by(35, stall)},
		{name: "unmount-nfs", fault: "a probe hangs; umount, then umount -f", storage: nfs("4.2", "hard"),
			inject: steps(hangProbe, forceUnmountPod), want: by(35, stall), limit: "only umount -f succeeds"},
	}
	for i := range cases {
		cases[i].outcome = unused
	}
	return cases
}
