// Package catalog is the one table of what is known about other people's storage drivers and platforms. init, status,
// the refusals of a fence and the tables of the manual all come from it.
//
// DriverNamed finds the row of a CSI driver, which says whether its detach is worth testing as a fence. A driver without
// a row gets the cautious answers.
//
//	drivers.go     what each driver can fence, and what a move costs on it
//	attachers.go   what prepares a driver's attacher for the failure of its node
//	platforms.go   how a platform's machines are switched, and what a dead host does to them
//	nodegroups.go  what replaces a failed machine
package catalog

import (
	"slices"
	"strings"
	"time"
)

// Fence is what a driver's source suggests.
type Fence int

// The fences. The zero value is that of an unknown driver.
const (
	// Detach is worth testing.
	Detach Fence = iota
	// DetachHangs never completes under a live mount. That is useless, and harmless.
	DetachHangs
	// Network is the driver's only fence.
	Network
	// NoFence is for a detach that succeeds while the node can still write.
	NoFence
)

// Driver is a row of the table. Where a fact is unknown, its zero value is the cautious one.
type Driver struct {
	Title string
	// Names are parts of the driver's name, since installations add prefixes and suffixes.
	Names []string
	Fence Fence
	// Unpublish says what a detach does. The driver is its subject.
	Unpublish string
	// Platform is set if the volumes are disks of its VMs, so that a detach needs their host.
	Platform *Platform
	// RefusesSecondNode is true if an exclusive volume is not attached while another node has it.
	RefusesSecondNode bool
	// ListsNoNodes is true without LIST_VOLUMES_PUBLISHED_NODES, so that external-attacher compares nothing.
	ListsNoNodes bool
	// SpansBackends is true if the volumes of one StorageClass can be on several storage systems.
	SpansBackends bool
	// OneController is true if the driver's controller has no leader election, and so must not get a second replica.
	OneController bool
	// OnNodes is true if the storage itself usually runs on the cluster's nodes.
	OnNodes bool
	// Local is true if each volume is on the disks of one node, so that no fence can move its pod.
	Local bool
	// CopiesParameter is the parameter of a StorageClass that says on how many nodes a volume is stored.
	CopiesParameter string
	// OwnFailover names what moves the pods of a dead node without ha-sidecar.
	OwnFailover string
	// TurnOn says how to turn OwnFailover on, if it is off by default.
	TurnOn string
	// VendorFailover names what the vendor offers to move pods, if the driver also has a fence that ha-sidecar can use.
	VendorFailover string
	// Loses says which acknowledged writes a move can lose after a partition. The power fence then spares a silent machine.
	Loses string
	// RepairsWithin is how long the storage may take to repair a volume that fails on a working node. A move that began
	// sooner would be slower than that repair.
	RepairsWithin time.Duration
	// TolerationSetting names the setting that gives the storage's pods a toleration, as KEY:EFFECT, if the storage
	// creates those pods itself and would undo an edit.
	TolerationSetting string
	// Chart has the values that prepare its attacher.
	Chart ChartValues
	// Run says what of the storage has run. Without it, only sources and manuals were read.
	Run string
}

const (
	noAttachments  = "has no VolumeAttachments"
	revokesNothing = "reports a detach without revoking access"
	onLinuxTarget  = "its multipath settings, on Linux's iSCSI target"
)

// Drivers are matched in order. docs/setup/choose-a-fence.md has the sources.
var Drivers = []Driver{
	{
		Title: "Ceph RBD or CephFS", Names: []string{"rbd.csi.ceph.com", "cephfs.csi.ceph.com"}, Fence: Network, OnNodes: true,
		Unpublish: "reports a detach without revoking access (Ceph's fence is network)", Run: "ceph-csi and Ceph",
	},
	{
		Title: "NetApp Trident", Names: []string{"csi.trident.netapp.io"}, SpansBackends: true, OneController: true, Run: onLinuxTarget,
		Unpublish:      "revokes access only with publish enforcement (SAN) or an export policy for each volume (NAS)",
		VendorFailover: "Trident's automated failover (since 25.10, with the operator Node Health Check)",
	},
	{
		Title: "Dell PowerStore", Names: []string{"csi-powerstore.dellemc.com"}, RefusesSecondNode: true, Run: onLinuxTarget,
		Unpublish: "unmaps a block volume at the array", VendorFailover: "Dell's podmon (with the label podmon.dellemc.com/driver)",
		Chart: ChartValues{TwoReplicas: "controller.controllerCount=2"},
	},
	{
		Title: "HPE", Names: []string{"csi.hpe.com"}, ListsNoNodes: true, Run: onLinuxTarget,
		Unpublish: "removes the ACL of a block volume at the array", VendorFailover: "HPE's Pod Monitor (with the label monitored-by=hpe-csi)",
		Chart: ChartValues{TwoReplicas: "replicas=2", TwoReplicasNote: "which turns leader election on, from chart 3.4 on; with an older chart, keep one replica"},
	},
	{
		Title: "vSphere", Names: []string{"csi.vsphere.vmware.com"}, Platform: vSphere, RefusesSecondNode: true,
		Unpublish: "waits for vCenter's detach of a block volume, and does nothing for a file volume",
	},
	{
		Title: "Proxmox", Names: []string{"csi.proxmox.sinextra.dev"}, Platform: proxmox, ListsNoNodes: true,
		Unpublish: "waits until the disk has left the VM, which a hung guest may block",
		Chart:     ChartValues{TwoReplicas: "replicaCount=2"},
	},
	{
		// A volume type with multiattach is attached twice, whatever the access mode.
		Title: "OpenStack Cinder", Names: []string{"cinder.csi.openstack.org"}, Platform: openStack,
		Unpublish: "waits for Nova's detach, which a hung guest may block",
		Chart: ChartValues{
			TwoReplicas: "csi.plugin.controllerPlugin.replicas=2", Affinity: "csi.plugin.controllerPlugin.affinity",
			ReconcileFlag: "csi.attacher.extraArgs='- " + ReconcileFlag + "'", Variables: "csi.attacher.extraEnv",
		},
	},
	{
		Title: "AWS EBS", Names: []string{"ebs.csi.aws.com", "ebs.csi.eks.amazonaws.com"}, Fence: DetachHangs, Platform: aws, ListsNoNodes: true,
		Unpublish: "waits while EC2 keeps a mounted EBS volume attached, until its instance stops",
	},
	{
		Title: "Azure Disk", Names: []string{"disk.csi.azure.com"}, Platform: azure, RefusesSecondNode: true,
		Unpublish: "waits for the detach, and may take 4 minutes or more to force it",
		Chart:     ChartValues{TwoReplicas: "controller.replicas=2"},
	},
	{
		Title: "GCE PD", Names: []string{"pd.csi.storage.gke.io"}, Platform: google, RefusesSecondNode: true,
		Unpublish: "detaches a mounted disk, but may fail if Compute Engine cannot reach the VM",
	},
	{
		Title: "Hetzner Cloud", Names: []string{"csi.hetzner.cloud"}, Platform: hetzner, RefusesSecondNode: true, ListsNoNodes: true,
		Unpublish: "waits for the cloud's detach, and fails while the server is locked",
		Chart:     ChartValues{TwoReplicas: "controller.replicaCount=2", TwoReplicasNote: "which turns leader election on", Affinity: "controller.affinity"},
	},
	{
		Title: "DigitalOcean", Names: []string{"dobs.csi.digitalocean.com"}, Platform: digitalOcean, RefusesSecondNode: true,
		Unpublish: "waits for the cloud's detach",
	},
	{
		Title: "Longhorn", Names: []string{"longhorn"}, Fence: NoFence, OnNodes: true, OwnFailover: "Longhorn's node-down-pod-deletion-policy", Run: "Longhorn",
		RepairsWithin: 45 * time.Second,
		Unpublish:     "reports a detach while the engine on an unreachable node still takes writes",
		Loses:         "the writes that a cut-off node has acknowledged from its own replica",
		TurnOn:        "set node-down-pod-deletion-policy to delete-both-statefulset-and-deployment-pod (docs/setup/longhorn.md)",

		CopiesParameter:   "numberOfReplicas",
		TolerationSetting: "Longhorn's setting taint-toleration",
	},
	{
		Title: "LINSTOR", Names: []string{"linstor"}, Fence: NoFence, OnNodes: true, OwnFailover: "the HA controller of Piraeus",
		Unpublish: "reports a detach while a node with a replica still uses the volume",
	},
	{Title: "Portworx", Names: []string{"portworx"}, Fence: NoFence, OnNodes: true, OwnFailover: "Stork", CopiesParameter: "repl", Unpublish: noAttachments},
	{
		Title: "Mayastor", Names: []string{"mayastor"}, Fence: NoFence, OnNodes: true, CopiesParameter: "repl",
		Unpublish: "reports a detach while the target on an unreachable node still takes writes",
	},
	{Title: "democratic-csi, Synology, Ceph's gateways", Names: []string{"democratic-csi", "synology", "csi.ceph.com"}, Fence: NoFence, Unpublish: revokesNothing},
	{
		Title: "TopoLVM, OpenEBS LVM and ZFS", Names: []string{"topolvm", "local.csi.openebs.io", "zfs.csi.openebs.io"}, Fence: NoFence, Local: true,
		Unpublish: "keeps each volume on the disks of one node",
	},
	{Title: "NFS, SMB", Names: []string{"nfs.csi.k8s.io", "smb.csi.k8s.io", "kubernetes.io/nfs"}, Fence: NoFence, Unpublish: noAttachments, Run: "csi-driver-nfs"},
}

var unknownDriver = Driver{
	Unpublish: "is not known to fence, so also check in its source that a detach revokes the access of an unreachable node",
}

// DriverNamed returns the row of a CSI driver, or one that assumes the worst of its detach.
func DriverNamed(name string) Driver {
	name = strings.ToLower(name)
	for _, d := range Drivers {
		if slices.ContainsFunc(d.Names, func(part string) bool { return strings.Contains(name, part) }) {
			return d
		}
	}
	return unknownDriver
}

// DetachLeavesAccess reports whether the driver is known to acknowledge a detach that has not stopped the node.
func (d Driver) DetachLeavesAccess() bool { return d.Fence == Network || d.Fence == NoFence }

// MayMapLUNs reports whether a detach fence may leave the volume's device on the node, where the next volume can get its
// number. Only a hypervisor is known to take the device away.
func (d Driver) MayMapLUNs() bool { return d.Fence == Detach && d.Platform == nil }

// SyncsFalsely reports whether a volume is mounted with Linux's CephFS client. Its fsync reports success for the first
// write of each file that Ceph refuses, so a network fence loses that write (ADR 68).
// attributes are those of the volume, or the parameters of its class.
func SyncsFalsely(driver string, attributes map[string]string) bool {
	return strings.Contains(strings.ToLower(driver), "cephfs.csi.ceph.com") && attributes["mounter"] != "fuse"
}

// OwnFailoverAdvice advises turning on the storage's own failover. It is empty unless that is off by default.
func (d Driver) OwnFailoverAdvice() string {
	if d.TurnOn == "" {
		return ""
	}
	advice := "or turn on " + d.Title + "'s own failover, which is off by default: " + d.TurnOn
	if d.Loses != "" {
		advice += "; after a partition it loses " + d.Loses
	}
	return advice
}

// MayAttachAgain reports whether an attacher with a stale cache could give a volume back to the node that has lost it.
func (d Driver) MayAttachAgain(exclusive bool) bool {
	refuses := exclusive && d.RefusesSecondNode
	return !refuses && !d.ListsNoNodes
}
