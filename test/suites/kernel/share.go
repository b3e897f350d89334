package main

import (
	"os"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/ha-sidecar/ha-sidecar/test/kit/guestos"
)

// share is a pod's "nfs:" volume. On the node, a PersistentVolume and an inline volume look the same.
type share struct {
	// name is that of the PersistentVolume or of the inline volume, and pod is the pod's UID.
	name, pod string
}

// reportWithin is how long the monitor may take to report a change: its interval, a second check, and some slack.
const reportWithin = 20 * time.Second

// nfsShare is an "nfs:" volume in an export of its own. The pod's UID ends in role.
func nfsShare(version, role string) step {
	return steps(nfs(version, "hard"), func(t *trial) {
		t.share = &share{name: t.Name, pod: t.Name + "-" + role}
		t.options = "nfsvers=" + version
		if version == "3" {
			t.options += ",nolock" // the guest has no rpc.statd
		}
	})
}

// topOfExport makes the volume the whole export, and not a directory in it.
func topOfExport(t *trial) { t.source = strings.TrimSuffix(t.source, "/volume") }

// mountShare is SetUpAt of the kubelet's pkg/volume/nfs.
func mountShare(t *trial) { t.mountNFS(t.source, t.podPath()) }

func (t *trial) mountNFS(source, dir string) {
	t.Exec("mount -t nfs -o %s %s %s", t.options, source, t.Mkdir(dir))
}

// deletePod ends the application, and then does what TearDownAt of the kubelet's pkg/volume/nfs does. It deletes the
// neighbour's pod too.
func deletePod(t *trial) {
	if t.neighbour != nil {
		inNeighbour(deletePod)(t)
	}
	if t.writer != nil {
		stopApplication(t)
	}
	if t.mountAt(t.podPath()) == nil {
		return
	}

	// The kubelet repeats an unmount that fails. A probe that has the mount open would make it fail.
	t.Await("umount to succeed", func() bool {
		output, err := t.Command("umount " + t.podPath()).CombinedOutput()
		if err != nil {
			t.notef("umount is repeated")
			t.Logf("umount printed %q", output)
		}
		return err == nil
	})
	t.Check(os.Remove(t.podPath()))
}

func stopApplication(t *trial) {
	t.writer.stop(t.faultAt)
	t.require(t.Wait(time.Minute, t.writer.ended), "the application does not end")
}

// mountAt returns the mount table's entry of a path, or nil.
func (t *trial) mountAt(path string) *mountinfo.Info {
	mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(path))
	if t.Check(err); len(mounts) == 0 {
		return nil
	}
	return mounts[0]
}

// requireReportEnds follows an unmount.
func requireReportEnds(t *trial) {
	began := time.Now()
	t.Await("the report to end", func() bool {
		reports := t.guest.api.history(t.handle(), t.faultAt)
		return len(reports) > 0 && !reports[len(reports)-1].failing()
	})
	t.require(time.Since(began) <= reportWithin, "the report has ended late")
}

// another returns a trial without a volume, for a second one in the same case.
func (t *trial) another(suffix string) *trial {
	return &trial{Script: guestos.Script{Ctx: t.Ctx, Name: t.Name + "-" + suffix}, guest: t.guest, faultAt: t.faultAt}
}

// sameVolume returns the volume as another pod has it, not yet mounted.
func (t *trial) sameVolume() *trial {
	other := t.another("successor")
	other.share = &share{name: t.share.name, pod: other.Name}
	other.Name, other.fsid = t.Name, t.fsid // they identify the export
	other.source, other.fsType, other.options = t.source, t.fsType, t.options
	return other
}

// sameServer returns a volume in a new export, at the same address and not yet mounted.
func (t *trial) sameServer(suffix string) *trial {
	other := t.another(suffix)
	other.share = &share{name: t.share.name, pod: other.Name}
	other.source, other.fsType, other.options = strings.Replace(t.source, t.Name, other.Name, 1), t.fsType, t.options
	steps(changeFSID, newExport)(other)
	return other
}

// inNeighbour runs steps on the neighbour's volume. Their failure is that of the case.
func inNeighbour(list ...step) step {
	return func(t *trial) {
		t.neighbour.faultAt = t.faultAt
		steps(list...)(t.neighbour)
		t.Checkf(t.neighbour.Err, "the other pod")
	}
}

// namesake starts another pod, whose volume has the same name and the same server, but another export.
func namesake(role string) step {
	return func(t *trial) {
		t.neighbour = t.sameServer(role)
		inNeighbour(publish, openWriter, keepWriting)(t)
	}
}

// startSuccessor starts another pod with the same volume, while the first still has its mount.
func startSuccessor(t *trial) {
	t.neighbour = t.sameVolume()
	inNeighbour(publish, openWriter, keepWriting)(t)

	old, fresh := t.mountAt(t.podPath()), t.mountAt(t.neighbour.podPath())
	switch {
	case old == nil || fresh == nil:
		t.require(false, "a mount has left the mount table")
	case old.Major == fresh.Major && old.Minor == fresh.Minor:
		t.notef("the new mount works, in the same superblock")
	default:
		t.notef("the new mount works, in another superblock")
	}
}

// requireReopenWorks starts a second application on the pod's own mount, as the restart of a container does.
func requireReopenWorks(t *trial) {
	restarted := t.sameVolume()
	restarted.share = t.share
	steps(openWriter, stopApplication)(restarted)
	t.Checkf(restarted.Err, "the restarted application")
	t.notef("a file that is opened again works")
}

// requireNeighbourUnharmed checks that the other pod writes until 200 s after the fault, without a report. It then breaks that pod's
// volume too, because a monitor that has not found the volume would report nothing either.
func requireNeighbourUnharmed(t *trial) {
	inNeighbour(at(200), func(n *trial) {
		n.require(n.writer.stop(n.faultAt).outcome() == ridesOut, "the application was disturbed")
		n.require(len(n.guest.api.history(n.handle(), n.faultAt)) == 0, "the healthy mount was reported")
	}, recreateExport, func(n *trial) { n.awaitReport(mountBroken) })(t)
	t.notef("the other pod is not reported")
}

// otherServer starts another pod, whose volume has another address and so another connection.
func otherServer(version string) step {
	return func(t *trial) {
		t.neighbour = t.another("other")
		inNeighbour(nfsShare(version, "pv"), publish)(t)
	}
}

// breakNeighbourDuringHang checks that a probe which hangs delays neither the check of a known mount, nor the
// listing of a new one.
func breakNeighbourDuringHang(t *trial) {
	t.awaitReport(stall)
	inNeighbour(func(known *trial) {
		known.neighbour = known.sameVolume()
		steps(inNeighbour(publish), at(60), recreateExport)(known)
		broken := time.Now()

		knownAt, newAt := known.awaitReport(mountBroken), known.neighbour.awaitReport(mountBroken)
		known.Check(known.neighbour.Err)
		known.require(max(knownAt.Sub(broken), newAt.Sub(broken)) <= reportWithin, "the stale mounts were reported late")
		if known.Err == nil {
			t.notef("the other server's old mount is reported at %s, and its new one at %s", seconds(knownAt.Sub(t.faultAt)), seconds(newAt.Sub(t.faultAt)))
		}
	})(t)
}
