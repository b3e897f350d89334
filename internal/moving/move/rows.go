package move

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// AnyClass stands for the StorageClass in a remedy, until NameClasses replaces it.
const AnyClass = "the volume's StorageClass"

// NameClasses rewords a remedy with the StorageClasses of a pod's volumes.
func NameClasses(remedy string, pvs []*v1.PersistentVolume) string {
	classes := sets.New[string]()
	for _, pv := range pvs {
		classes.Insert(volumehelpers.GetPersistentVolumeClass(pv))
	}
	if classes.Delete("").Len() == 0 {
		return remedy
	}
	return strings.ReplaceAll(remedy, AnyClass, "StorageClass "+text.Names(sets.List(classes)))
}

// The ways out that several remedies share.
const (
	testFence     = "run kubectl ha-sidecar fence test for " + AnyClass
	spareAttacher = "set up the power fence, or run the driver's controller on nodes without stateful pods; failing both, give its attacher " + catalog.ReconcileFlag + ", " + catalog.ReconcilePrice
	fenceVolume   = "if `kubectl ha-sidecar fence test` passes for " + AnyClass + ", declare its fence, unless the test has done so"
	declareFence  = "run `kubectl ha-sidecar fence test` for " + AnyClass + ", and declare the fence that passes, unless the test has done so; if none does, set up the power fence (cluster.power)"
	deletePod     = "delete the pod, since only its eviction is denied"
	stopPod       = "stop the pod by setting its activeDeadlineSeconds to 1"
	watchVolume   = "move its data to a volume of a CSI driver or to an nfs: volume; if it has one, add that driver to --drivers (cluster.drivers in the chart)"
	rebootNode    = "if all other nodes work, drain and reboot the node"
	checkCommon   = "check what these nodes have in common, such as the storage system or the network"
)

const acceptTwoMounts = "annotate the pod ha-sidecar.io/allow-unsafe-volumes=true if two mounts do no harm"

// AddOutlets is the remedy for a machine whose power devices would fail together with it.
const AddOutlets = "add its switched outlets to the power file" + orUseFence + "; otherwise such a failure would wait until a person confirms that the machine is off"

// DeclareShare prevents UnorderedMounts for a volume that is not known to be a network filesystem.
const DeclareShare = "if the volume is a network filesystem, annotate its claim ha-sidecar.io/network-filesystem=true; or " + acceptTwoMounts

// The texts for a pod whose eviction ha-sidecar prevents, because its successor would be a second writer.
const (
	KeptFromEviction   = "While the machine answers, ha-sidecar keeps Kubernetes from replacing the pod, which would start a second writer"
	AcceptSecondWriter = "if two writers do no harm, annotate the pod ha-sidecar.io/allow-unsafe-volumes=true"
)

// The parts of remedies that only help if the storage has a fence, as declareFence does.
const (
	setFence       = "run `kubectl ha-sidecar fence test` for " + AnyClass + ", and set --fence (failover.fence in the chart); if the storage has none, also run ha-sidecar cluster with the power fence"
	orDeclareFence = ", or declare a storage fence, which needs no power-off"
	orUseFence     = ", or use a storage fence"
)

var withoutStorageFence = strings.NewReplacer(
	declareFence, "this storage has no fence of its own, so set up the power fence with --power-config (cluster.power in the chart)",
	setFence, "this storage has no fence of its own, so also run ha-sidecar cluster with the power fence",
	"; or, "+fenceVolume, "",
	"; "+fenceVolume, "",
	orDeclareFence, "",
	orUseFence, "",
)

// WithoutStorageFence rewords a remedy for storage that is known to have no fence.
func WithoutStorageFence(remedy string) string { return withoutStorageFence.Replace(remedy) }

// withoutDeletion rewords a remedy for a pod whose deletion would start a second writer.
var withoutDeletion = strings.NewReplacer(
	deletePod, stopPod+", since a deletion would start a second writer",
	rebootNode, "if all other nodes work, reboot the node; do not drain it, since a deletion of its pods could start a second writer",
	"delete the pod", stopPod,
)

// withoutDrain rewords a remedy for the node of a pod whose eviction would start a second writer.
func withoutDrain(pod string) *strings.Replacer {
	warning := ", but do not drain it, which would start a second writer beside " + pod
	return strings.NewReplacer("drain and reboot the node", "reboot the node"+warning, "drain the node", "repair the node"+warning)
}

// AddReplica is the remedy for an ha-sidecar that would die with a node.
const AddReplica = "run two replicas on different nodes (replicas in the chart)"

// besideDriver rewords the ways out whose settings a sidecar does not have.
var besideDriver = strings.NewReplacer(
	declareFence, setFence,
	watchVolume, "if it is a CSI volume or an nfs: volume, install ha-sidecar cluster",
	fenceVolume, "if `kubectl ha-sidecar fence test` passes for "+AnyClass+", set --fence (failover.fence in the chart)",
	AddReplica, "run two replicas on different nodes; in a driver's own pod, only if its manifests give all sidecars --leader-election",
)

// rows has all reasons. Those that delay are in waits.go.
var rows = slices.Concat(waits, []Row{
	// The failure.
	{Reason: MayMove, Effect: Permits, Meaning: "the volume is confirmed to be inaccessible from the node, and the message says what else allows the move"},
	{Reason: VolumeUnusable, Effect: Refuses, Meaning: "a volume of the pod has lost data, or is inaccessible from every node", Remedy: "check the storage system"},
	{Reason: MoveCannotHelp, Effect: Reports, Meaning: "the driver reports lost data, the volume may be inaccessible from every node, or the pod may be what hangs its nodes", Remedy: "a move cannot help, check the storage system"},
	{Reason: Degraded, Effect: Reports, Meaning: "the volume works with reduced capability, and is not moved"},
	{Reason: Suspect, Effect: Reports, Meaning: "the volume failed on the node, and is no longer monitored there"},
	{Reason: NotAttached, Effect: Reports, Meaning: "the volume is not attached to the node, and no pod there uses it"},
	{Reason: NotMonitored, Effect: Refuses, Meaning: "no node monitor checks the volumes on the pod's node, so a lost path may go unnoticed", Remedy: "run the node monitor there (nodeMonitor.enabled in the chart), unless the kubelet reports volume health; if Pod Security refuses its pods, label its namespace pod-security.kubernetes.io/enforce=privileged"},
	{
		Reason: NotWatched, Effect: Refuses, EndsIfOff: true,
		Meaning:    "no ha-sidecar watches a volume of the pod",
		Remedy:     "repair the node; ha-sidecar does not move this pod",
		Prevention: watchVolume,
	},
	{
		Reason: InlineVolumeFails, Effect: Refuses, Action: RestartPod,
		Meaning: "an inline nfs: volume of the pod fails, and only pods with a PersistentVolume are moved",
		Remedy:  "check that the NFS server exports the path, and then restart the pod, which mounts it again; to have that done for you, put the share into a PersistentVolume",
	},

	// The operator's settings.
	{Reason: OnlyObserving, Effect: Reports, EndsIfOff: true, Meaning: "the pod is down, and failover only observes", Remedy: "set --failover-mode=enforce (failover.mode in the chart)"},
	{Reason: NoAnswer, Effect: Refuses, EndsIfOff: true, Meaning: "the pod's node has failed, and no ha-sidecar has answered for the pod", Remedy: "install ha-sidecar, or resolve the problems that status shows"},
	{Reason: Paused, Effect: Refuses, Action: Resume, Meaning: "failover is paused for the driver or the node", Remedy: "remove annotation ha-sidecar.io/paused to resume; ha-sidecar may then fence the node"},
	{Reason: OptedOut, Effect: Refuses, EndsIfOff: true, Meaning: "the pod has opted out", Remedy: "to allow the move, set ha-sidecar.io/failover=enabled there"},
	{Reason: NeighbourOptedOut, Effect: Refuses, EndsIfOff: true, Meaning: "the fence would cut off another pod that has opted out or not opted in", Remedy: "to allow the move, set ha-sidecar.io/failover=enabled there; or, unless the two pods share a volume, annotate that pod's Namespace ha-sidecar.io/fence-veto=ignore"},
	{Reason: NotOptedIn, Effect: Refuses, Meaning: "the pod has not opted in (--failover-scope=opt-in)", Remedy: "annotate its claim or its namespace ha-sidecar.io/failover=enabled"},
	{Reason: ScopeInvalid, Effect: Refuses, Meaning: "ha-sidecar.io/failover has an unknown value", Remedy: "set it to enabled or disabled"},
	{Reason: PodNotSelected, Effect: Refuses, Meaning: "the pod is not among those that were selected for the move, or does not use its volumes", Remedy: "if the pod is down, read its events"},

	// The pod.
	{Reason: DaemonSet, Effect: Refuses, Meaning: "a pod of a DaemonSet would come back on the same node", Remedy: "repair its node"},
	{Reason: Mirror, Effect: Refuses, Meaning: "the pod is static, so only its node can stop it", Remedy: "repair its node"},
	{Reason: Ownerless, Effect: Refuses, Meaning: "no controller would recreate the pod", Remedy: "annotate it ha-sidecar.io/allow-ownerless=true to have it deleted anyway"},
	{
		Reason: LeftToKubernetes, Effect: Refuses, EndsIfOff: true,
		Meaning:    "deleting the pod would fail its Job or pipeline, or delete its ephemeral volume, so it is moved only once Kubernetes or a user has deleted it",
		Remedy:     "check the storage system and the pod's node, and repair what has failed; or, to accept that loss, delete the pod",
		Prevention: "to accept that loss and move the pod at once, label its template ha-sidecar.io/failover=enabled",
	},
	{Reason: SharedVolume, Effect: Refuses, EndsIfOff: true, Meaning: "the pod shares a volume that only one node may write with a pod that stays", Remedy: "see the events of that pod"},
	{Reason: LocalVolume, Effect: Refuses, Meaning: "a volume of the pod is on the disks of its dead node", Remedy: "repair the node"},
	{Reason: NowhereToGo, Effect: Refuses, Action: AddNode, Meaning: "no other node can run the pod, by its resources, its volumes or its affinity", Remedy: "add, uncordon or repair a node that fits the pod and reaches its volumes"},
	{Reason: ToleratesHold, Effect: Refuses, Meaning: "the pod tolerates the hold, so its successor could be scheduled to the failed node", Remedy: "limit the pod's tolerations to the keys that it needs"},
	{Reason: DestinationUnchecked, Effect: Permits, Meaning: "the pod has scheduling constraints that ha-sidecar cannot check"},

	// The way.
	{
		Reason: UnorderedMounts, Effect: Refuses,
		Meaning:    "nothing keeps the pod's successor from mounting a volume that the old node still writes",
		Remedy:     "if the node has lost its path to the storage, restore it; if the mount is broken, scale the volume's workloads to zero, and up again once their pods are gone; or " + acceptTwoMounts,
		Prevention: "run the pod in a StatefulSet, or in a Deployment with a claim of its own; or " + acceptTwoMounts,
	},
	{
		Reason: SecondWriter, Effect: Refuses,
		Meaning:    "Kubernetes has started a second copy of the pod, and the first one may still write the same volume",
		Remedy:     "scale the workload to zero, which stops the second copy; then repair the node so that the first one stops, and check the data; do not force-delete the pod, which stops nothing",
		Risk:       "Kubernetes would start a second writer: it replaces the pod, by default after about 6 minutes, even if the first copy still runs",
		Prevention: "to rule out a second writer, use a StatefulSet or a ReadWriteOncePod claim, or let the pod tolerate the taints node.kubernetes.io/unreachable and node.kubernetes.io/not-ready without a time limit",
	},
	{Reason: SharedDisk, Effect: Refuses, Meaning: "a move could mount a disk filesystem on two nodes, which ruins it", Remedy: "make the volume ReadWriteOnce, or stop all its pods and start them on one node once the old node has unmounted it; if it is in fact a network filesystem, annotate its claim or StorageClass ha-sidecar.io/network-filesystem=true"},
	{
		Reason: FenceLosesWrites, Effect: Refuses, EndsIfOff: true,
		Meaning: "a pod of the node writes CephFS with the kernel's client, whose fsync would report success for a write that the network fence refuses",
		Remedy:  "set up the power fence; or, to accept one lost write in each open file, annotate the CephFS StorageClass ha-sidecar.io/allow-lost-writes=true",
	},
	{
		Reason: AttachNotRequired, Effect: Refuses, EndsIfOff: true,
		Meaning: "the node does not respond, and a driver without attachments (attachRequired=false) has no fence",
		Remedy:  "run ha-sidecar cluster with --power-config (cluster.power in the chart)",
		Risk:    "a driver without attachments (attachRequired=false) has no fence that would stop the node from writing",
	},
	{
		Reason: NoFence, Effect: Refuses, EndsIfOff: true,
		Meaning: "the node does not respond but may still write, and no fence is available to stop it",
		Remedy:  declareFence,
		Risk:    "no fence would be available to stop the node from writing",
	},
	{
		Reason: FenceNotTrusted, Effect: Refuses, EndsIfOff: true,
		Meaning:    "the storage fence has failed its test, or lacks a proof that it needs for this volume",
		Remedy:     testFence,
		Prevention: testFence + ", or set up the power fence",
	},
	{
		Reason: AttacherMayThaw, Effect: Refuses, EndsIfOff: true,
		Meaning:    "the driver's active attacher may be frozen with a failed node, and would undo the detach when it resumes",
		Remedy:     "for the next time, " + spareAttacher,
		Prevention: spareAttacher,
	},
	{
		Reason: NoPowerFence, Effect: Refuses, EndsIfOff: true,
		Meaning:    "the node does not respond, and its machine may not be switched off",
		Remedy:     "repair the node, or what keeps its machine from being switched off",
		Prevention: "repair the failed nodes or the power device" + orDeclareFence,
	},
	{Reason: FenceUnproven, Effect: Permits, Meaning: "the fence of a volume's StorageClass has not passed a test, or may miss an address of the node, so the pod does not count as protected", Remedy: "run kubectl ha-sidecar fence test for the class"},
	{Reason: PowerUnproven, Effect: Permits, Meaning: "the machine would be switched off by a device that has not passed a power test, or has not answered yet, so the pod does not count as protected", Remedy: "test the entry with the command that kubectl ha-sidecar status gives"},
	{Reason: MayNotStop, Effect: Refuses, Meaning: "the pod may stay: a process that writes to Ceph cannot be killed while the path is lost, and no network fence could free this pod", Remedy: "set up the network fence for all Ceph volumes of the node, in one installation of ha-sidecar; see docs/setup/ceph.md"},
	{Reason: FencedIfAllFail, Effect: Permits, Meaning: "a process that writes to Ceph cannot be killed while the path is lost, so the network fence follows the eviction; the pod may stay unless all Ceph volumes of its node are found to fail, and all their pods can be evicted"},
	{
		Reason: VolumeTerminating, Effect: Refuses,
		Meaning:    "the pod's claim or PersistentVolume is being deleted, so no successor would get the volume",
		Remedy:     "if you need the data, set the PersistentVolume's reclaim policy to Retain, and repair the pod's node; if not, delete the claim and the pod",
		Prevention: "if you need the data, set the PersistentVolume's reclaim policy to Retain, and copy the data to a new claim",
	},
	{
		Reason: MountNotMoved, Effect: Refuses,
		Meaning:    "the pod cannot mount, but it has failed to on two nodes, it shares a volume with a pod that has started on its node, it tolerates the hold, or two attempts have not moved it",
		Remedy:     "read the pod's events; if its node is at fault, drain the node",
		Prevention: "read the pod's events",
	},
	{
		Reason: CannotStop, Effect: Refuses, EndsIfOff: true, Action: Reboot,
		Meaning:    "the pod has not stopped in time on a Ready node, and it cannot be fenced",
		Remedy:     rebootNode + "; or, " + fenceVolume,
		Prevention: "check why the pod does not stop; " + fenceVolume,
	},
	{
		Reason: UnsafeVolume, Effect: Refuses, EndsIfOff: true,
		Meaning:    "the pod can write to volumes that cannot be fenced",
		Remedy:     "mount them read-only, or annotate the pod ha-sidecar.io/allow-unsafe-volumes=true",
		Prevention: "mount them read-only, or annotate the pod ha-sidecar.io/allow-unsafe-volumes=true if two writers do no harm",
	},
	{Reason: NoUser, Effect: Reports, EndsIfOff: true, Meaning: "the volume's pods are gone, and no fence is available", Remedy: "repair the node, so that it unmounts the volume"},
	{Reason: NotDetached, Effect: Reports, EndsIfOff: true, Action: Reboot, Meaning: "the volume's pods are gone, but the node has not unmounted it", Remedy: rebootNode + "; or, " + fenceVolume},

	// What a move depends on.
	{Reason: DetachNeedsHost, Effect: Refuses, Meaning: "the platform detaches no disk from a VM whose host has lost power", Remedy: "turn on the hypervisor's own HA"},
	{
		Reason: DependencyOnOneNode, Effect: Refuses, EndsIfOff: true,
		Meaning:    "something that the move needs runs only on the pod's node: the driver's attacher, an admission webhook, the pod's operator, csi-addons, ha-sidecar or the control plane",
		Remedy:     "start it on a working node",
		Prevention: "run it on several nodes; kubectl ha-sidecar status says which it is",
	},
	{Reason: DependencyDown, Effect: Refuses, Meaning: "something that the move needs has no ready pod: the driver's attacher, an admission webhook or csi-addons", Remedy: "start it on a working node; kubectl ha-sidecar status says which it is"},
	{Reason: DependencyLeaseLong, Effect: Permits, Meaning: "the driver's attacher or csi-addons leads from the pod's node, and its standby would wait for more than a minute", Remedy: "shorten its lease to about 15s, and its renew deadline with it"},
	{Reason: MissingPermission, Effect: Refuses, Meaning: "ha-sidecar lacks a right that the move needs", Remedy: "upgrade the chart, or copy the roles from deploy/kubernetes"},

	// Objects that are missing or disagree.
	{Reason: InconsistentObjects, Effect: Refuses, Meaning: "the objects do not show which pods and attachments the move would affect", Remedy: "correct the objects that kubectl ha-sidecar status names"},

	// A move that is under way.
	{
		Reason: DisruptionBudget, Effect: Refuses, Action: DeletePod,
		Meaning:    "a disruption budget does not allow the eviction, or several select the pod",
		Remedy:     deletePod,
		Prevention: "set --override-pdb (failover.overridePDB in the chart); or, unless an operator owns it, relax the budget or give it unhealthyPodEvictionPolicy: AlwaysAllow; of several budgets, keep one",
	},
	{
		Reason: EvictionWebhook, Effect: Refuses, Action: DeletePod,
		Meaning:    "an admission webhook or policy denies the eviction",
		Remedy:     deletePod,
		Prevention: "let its operator move the pod, or set --override-pdb and --override-eviction-webhooks (failover.overridePDB and failover.overrideEvictionWebhooks in the chart)",
	},
	{
		Reason: EvictionForbidden, Effect: Refuses, Action: DeletePod,
		Meaning:    "the eviction is forbidden",
		Remedy:     deletePod,
		Prevention: "grant ha-sidecar create on pods/eviction, and for a Deployment on a ReadWriteOnce share also patch on pods",
	},
	{Reason: Finalizers, Effect: Refuses, Meaning: "the pod's finalizers block its deletion", Remedy: "check the controllers that own them"},
	{Reason: ProofLost, Effect: Refuses, EndsIfOff: true, Meaning: "a VolumeAttachment vanished during the fence, which does not prove that the node has lost the volume", Remedy: "if the node responds, delete the pod"},
	{Reason: NotKeptOff, Effect: Refuses, Meaning: "a pod on the fenced node still wants the volume, and only the old VolumeAttachment keeps it from being attached there", Remedy: "install the chart's policy keep-off, or remove that pod"},
	{Reason: UnreadableRecord, Effect: Refuses, Meaning: "the record of a fence or a hold cannot be read, or belongs to another object", Remedy: "remove the annotation once you know that the node does not use the volume"},
})
