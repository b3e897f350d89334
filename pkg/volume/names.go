package volume

import (
	"strings"

	v1 "k8s.io/api/core/v1"
)

// Annotations and labels that users set.
const (
	// ScopeKey is read on a pod, its claims and its StatefulSet, else on its namespace, as an annotation or
	// else a label: "enabled" or "disabled".
	ScopeKey = "ha-sidecar.io/failover"
	// AnnotationAllowUnsafe on a pod, "true": move it although it also uses a
	// volume that we cannot fence.
	AnnotationAllowUnsafe = "ha-sidecar.io/allow-unsafe-volumes"
	// AnnotationNetworkFilesystem on a claim, else on its StorageClass, "true": several nodes can mount the volume
	// at once, whatever its fsType says.
	AnnotationNetworkFilesystem = "ha-sidecar.io/network-filesystem"
	// AnnotationAllowLostWrites on a StorageClass, "true": fence a node although that may lose acknowledged writes of the
	// class's volumes, as a power-off does on Longhorn, and the network fence on the kernel's CephFS.
	AnnotationAllowLostWrites = "ha-sidecar.io/allow-lost-writes"
	// AnnotationAllowLUNReuse on a StorageClass, "true": use the detach fence although no admission policy keeps other
	// volumes off the fenced node.
	AnnotationAllowLUNReuse = "ha-sidecar.io/allow-lun-reuse"
	// AnnotationAllowOwnerless on a pod, "true": move it although no controller will recreate it.
	AnnotationAllowOwnerless = "ha-sidecar.io/allow-ownerless"
	// AnnotationStallTimeout on a pod, else on its volume's StorageClass: how long I/O may hang without
	// an error before the pod is moved, such as "5m".
	AnnotationStallTimeout = "ha-sidecar.io/stall-timeout"
	// AnnotationMountTimeout on a pod, else on its volume's StorageClass: how long a mount may keep failing before the
	// pod is evicted, such as "5m". Without it, or with "0" or "off", the pod stays.
	AnnotationMountTimeout = "ha-sidecar.io/mount-timeout"
	// AnnotationPaused on a CSIDriver or a Node pauses moves, for example for maintenance. The value is a
	// free-form reason; one that means no, such as "false", pauses nothing.
	AnnotationPaused = "ha-sidecar.io/paused"
	// AnnotationFenceVeto on a Namespace, "ignore": its pods that have opted out do not keep their nodes from being fenced.
	AnnotationFenceVeto = "ha-sidecar.io/fence-veto"
	// AnnotationUnfence on a Node declares that the node is clean, which releases its hold. The value is a
	// free-form reason; one that is blank or means no is refused.
	AnnotationUnfence = "ha-sidecar.io/unfence"
)

// Names that ha-sidecar writes.
const (
	// AnnotationFenced on a VolumeAttachment contains its FenceRecord.
	AnnotationFenced = "ha-sidecar.io/fenced"
	holdPrefix       = "fenced.ha-sidecar.io/"
	networkPrefix    = "networkfence.ha-sidecar.io/"
	reportPrefix     = "nodereport.ha-sidecar.io/"

	// AnnotationPowerFence is on a Node for as long as its power fence lasts.
	AnnotationPowerFence = "ha-sidecar.io/power-fence"
	// AnnotationFailedNodes on a PersistentVolume lists the nodes on which the volume has failed or was fenced, until it
	// is mounted there again.
	AnnotationFailedNodes = "ha-sidecar.io/failed-nodes"
	// AnnotationUnmountableOn on a PersistentVolume lists the nodes that could not mount it after a failover, until
	// they use a volume of the same storage.
	AnnotationUnmountableOn = "ha-sidecar.io/unmountable-on"
	// AnnotationMountFailedOn on a PersistentVolume lists the nodes on which a pod has failed to mount it, until all its
	// pods have it mounted. With two nodes, no further one is tried.
	AnnotationMountFailedOn = "ha-sidecar.io/mount-failed-on"

	// AnnotationNodeID on a VolumeAttachment is the node ID that the volume was
	// published with; the name is external-attacher's.
	AnnotationNodeID = "csi.alpha.kubernetes.io/node-id"
)

// OutOfServiceValue is the value of the taint node.kubernetes.io/out-of-service as older versions of
// ha-sidecar set it. Such a taint is not evidence about the machine, and is removed.
const OutOfServiceValue = "ha-sidecar"

// PowerTaintValue is the value of that taint as the power fence sets it. It names the boot that was ended.
func PowerTaintValue(bootID string) string { return OutOfServiceValue + "." + bootID }

// HoldKey is the key of the NoSchedule taint, and of the Node annotation with
// its HoldRecord, that keep pods off a node which failed a volume of driver.
func HoldKey(driver string) string { return holdPrefix + driver }

// NetworkFenceKey is the key of the Node annotation with the NetworkFenceRecord of driver.
func NetworkFenceKey(driver string) string { return networkPrefix + driver }

// NodeReportKey is the key of the CSINode annotation with the NodeReport of driver.
func NodeReportKey(driver string) string { return reportPrefix + driver }

// ListedNodes reads an annotation of a PersistentVolume that lists nodes.
func ListedNodes(pv *v1.PersistentVolume, key string) []string {
	return strings.FieldsFunc(pv.Annotations[key], func(r rune) bool { return r == ',' || r == ' ' })
}
