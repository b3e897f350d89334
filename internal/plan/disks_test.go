package plan_test

import (
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

const (
	sharedDisk = "volume data modes=RWX fs=btrfs"
	sharer     = "pod web-0 on=n1 uses=data owner=StatefulSet/web"
	declared   = " annotation=ha-sidecar.io/network-filesystem="
	waived     = " annotation=ha-sidecar.io/allow-unsafe-volumes=true"
)

// diskCase is a cluster with db-0 on a shared disk, and whether that disk keeps the pod.
type diskCase struct {
	name  string
	lines []string
	stays bool
}

func checkDisks(t *testing.T, start func(...string) *plantest.World, cases []diskCase) {
	t.Helper()
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) { wantKeptByDisk(t, start(sharedDisk).Add(tc.lines...), tc.stays) })
	}
}

func wantKeptByDisk(t *testing.T, w *plantest.World, stays bool) {
	t.Helper()
	d := w.Decide()
	a := d.Answers[0]
	acts := len(movedPods(d))+len(switchedOff(d)) > 0
	if acts == stays || slices.Contains(codes(a), "SharedDisk") != stays {
		t.Errorf("%s %v, want the pod to stay: %v", a.Action, codes(a), stays)
	}
}

func TestPodOfASharedDiskIsNotEvicted(t *testing.T) {
	checkDisks(t, plantest.Base, []diskCase{
		{"several pods", []string{sharer}, true},
		{"a StatefulSet does not wait for the unstage", nil, true},
		{"a ReplicaSet does not wait at all", []string{"pod db-0 on=n1 uses=data owner=ReplicaSet/r"}, true},
		{"a reader", []string{"pod db-0 on=n1 uses=data:ro"}, true},
		{"ext4", []string{"volume data modes=RWX fs=Ext4"}, true},
		{"xfs", []string{"volume data modes=RWX fs=XFS"}, true},
		{"mixed modes", []string{"volume data modes=RWO,RWX fs=xfs"}, true},
		{"one writer and many readers", []string{"volume data modes=RWO,ROX fs=xfs"}, true},
		{"a healthy disk of another driver", []string{"volume data", "volume b modes=RWX fs=xfs driver=x", "pod db-0 on=n1 uses=data,b"}, true},
		{"a disk that another driver does not attach", []string{"volume data", "other-driver attach-not-required", "volume b fs=xfs driver=" + plantest.OtherDriver, "pod db-0 on=n1 uses=data,b"}, true},
		{"no fsType, and the node reports a disk", []string{"volume data modes=RWX", "verdict data n1 on-disk"}, true},
		{"a declaration that the node refutes", []string{"claim data" + declared + "true", "verdict data n1 on-disk"}, true},
		{"the claim overrides its class", []string{sharedDisk + " class=c" + declared + "false", "class c" + declared + "true"}, true},
		{"only one pod accepts the risk", []string{sharer + waived}, true},

		{"all pods accept the risk", []string{sharer + waived, "pod db-0 on=n1 uses=data" + waived}, false},
		{"for one node", []string{"volume data fs=btrfs", sharer}, false},
		{"for readers", []string{"volume data modes=ROX fs=ext4", sharer}, false},
		{"a raw device", []string{sharedDisk + " block", sharer}, false},
		{"a cluster filesystem", []string{"volume data modes=RWX fs=gfs2", sharer}, false},
		{"no fsType", []string{"volume data modes=RWX", sharer}, false},
		{"the node reports a share", []string{"verdict data n1 on-network", sharer}, false},
		{"the claim declares a share", []string{"claim data" + declared + "true", sharer}, false},
		{"the class declares a share", []string{sharedDisk + " class=c", "class c" + declared + "true"}, false},
		{"a new mount on the only node", []string{sharedDisk + " nodes=n1", sharer, "verdict data n1 remount"}, false},
	})
}

func TestPodsOfASharedDiskAreNotScatteredFromAFailedNode(t *testing.T) {
	off := func(lines ...string) *plantest.World { return plantest.Dead("node n1 off").Add(lines...) }
	for name, start := range map[string]func(...string) *plantest.World{"fence": plantest.Dead, "machine off": off, "power fence": plantest.Hung} {
		t.Run(name, func(t *testing.T) {
			checkDisks(t, start, []diskCase{
				{"several pods", []string{sharer}, true},
				{"a pod on another node", []string{"pod web-0 on=n2 uses=data"}, true},
				{"a pod without a node", []string{"pod web-0 uses=data phase=Pending"}, true},
				{"a pod that is being deleted", []string{sharer + " stop=-1h"}, true},
				{"a DaemonSet comes back", []string{"pod agent on=n1 uses=data owner=DaemonSet/d"}, true},
				{"a second PersistentVolume", []string{"volume b modes=RWX fs=btrfs handle=h-data", "pod web-0 on=n1 uses=b"}, true},
				{"nothing attaches it", []string{"driver attach-not-required", "volume data fs=ext4", sharer}, true},

				{"one pod", nil, false},
				{"a Job that has ended", []string{"pod job on=n2 uses=data owner=Job/j phase=Succeeded"}, false},
				{"the successor exists", []string{"pod db-0 on=n1 uses=data owner=ReplicaSet/r stop=-1h", "pod next on=n2 uses=data owner=ReplicaSet/r"}, false},
			})
		})
	}
}

func TestFenceDoesNotCoverTheSharedDiskOfAnotherDriver(t *testing.T) {
	w := plantest.Dead("volume b modes=RWX fs=xfs driver=x", "pod db-0 on=n1 uses=data,b:ro")
	wantAnswer(t, w.Decide(), "data", move.Refuses, move.UnsafeVolume)
}

func TestMachineWithASharedDiskIsNotSwitchedOffForAnotherPod(t *testing.T) {
	beside := func(...string) *plantest.World {
		return plantest.Hung("volume disk modes=RWX fs=ext4", "pod a on=n1 uses=disk", "pod b on=n1 uses=disk")
	}
	checkDisks(t, beside, []diskCase{
		{"a pod of its own volume", nil, true},
		{"a leftover volume", []string{plantest.Leftover, plantest.Successor}, true},
		{"the disk's driver is not watched", []string{"policy drivers=" + plantest.Driver, "volume disk modes=RWX fs=ext4 driver=x"}, true},
		{"one of the disk's pods is pinned", []string{"pod a on=n1 uses=disk" + pinned}, true},
		{"both are pinned", []string{"pod a on=n1 uses=disk" + pinned, "pod b on=n1 uses=disk" + pinned}, false},
		{"the disk has one pod", []string{"remove pod b"}, false},
		{"the machine is off already", []string{"node n1 off"}, false},
	})
}

func TestSharedDiskIsRecognizedByItsPersistentVolume(t *testing.T) {
	type csi = v1.CSIPersistentVolumeSource
	type source = v1.PersistentVolumeSource
	for name, tc := range map[string]struct {
		source  source
		options []string
		stays   bool
	}{
		"an attribute":        {source: source{CSI: &csi{VolumeAttributes: map[string]string{"fsType": "xfs"}}}, stays: true},
		"iSCSI":               {source: source{ISCSI: &v1.ISCSIPersistentVolumeSource{}}, stays: true},
		"Longhorn, as a disk": {source: source{CSI: &csi{Driver: "driver.longhorn.io", FSType: "ext4", VolumeAttributes: map[string]string{"migratable": "true"}}}, stays: true},
		"Longhorn":            {source: source{CSI: &csi{Driver: "driver.longhorn.io", FSType: "ext4"}}},
		"CephFS":              {source: source{CSI: &csi{Driver: "rook-ceph.cephfs.csi.ceph.com", FSType: "ext4"}}},
		"options of NFS":      {source: source{CSI: &csi{FSType: "ext4"}}, options: []string{"nfsvers=4.1"}},
		"read-only":           {source: source{CSI: &csi{FSType: "ext4", ReadOnly: true}}},
		"OCFS2 on FC":         {source: source{FC: &v1.FCVolumeSource{FSType: "ocfs2"}}},
	} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Base("volume b modes=RWX", "pod db-0 on=n1 uses=data,b")
			w.Volumes["b"].Spec.PersistentVolumeSource, w.Volumes["b"].Spec.MountOptions = tc.source, tc.options
			wantKeptByDisk(t, w, tc.stays)
		})
	}
}

func TestNoEventAdvisesAConfirmationThatWouldScatterADisk(t *testing.T) {
	w := plantest.Dead("policy fence=none", "volume disk modes=RWX fs=ext4", "pod a on=n1 uses=disk", "pod b on=n1 uses=disk")
	if why := w.Decide().Answers[0]; why.Primary().Reason != move.NoFence || strings.Contains(why.Message(), "confirm-off") {
		t.Errorf("%+v", why)
	}
}
