package localdisks

import (
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// maxNames bounds a list of names in a message, in bytes.
const maxNames = 300

// Describe names data that is on a node's own disks, or returns "". csiNode may be nil.
func Describe(node *v1.Node, csiNode *storagev1.CSINode, pods []*v1.Pod, volumes Volumes) string {
	if names := volumes.LocalTo(node); len(names) > 0 {
		return "local PersistentVolumes (" + text.Truncate(strings.Join(names, ", "), maxNames) + ")"
	}

	// The text reaches the events of other namespaces, so it names neither the pod nor its path.
	if slices.ContainsFunc(pods, writesDataToHost) {
		return "data that a pod writes to a hostPath"
	}

	for _, name := range driversOf(node, csiNode) {
		if driver := catalog.DriverNamed(name); driver.OnNodes {
			return "what " + driver.Title + " may store there"
		}
	}
	return ""
}

// driversOf lists a node's CSI drivers. A node plugin that restarts is missing from the CSINode, so its volumes count too.
func driversOf(node *v1.Node, csiNode *storagev1.CSINode) (drivers []string) {
	if csiNode != nil {
		for _, driver := range csiNode.Spec.Drivers {
			drivers = append(drivers, driver.Name)
		}
	}

	for _, name := range node.Status.VolumesInUse {
		if rest, isCSI := strings.CutPrefix(string(name), "kubernetes.io/csi/"); isCSI {
			driver, _, _ := strings.Cut(rest, "^")
			drivers = append(drivers, driver)
		}
	}
	return drivers
}

// writesDataToHost reports whether a pod keeps data in a hostPath.
func writesDataToHost(pod *v1.Pod) bool {
	// Each node has agents that write somewhere on it. The control plane has its own rule, by which etcd's data is
	// also on a majority of other machines.
	isControlPlane := kube.IsMirror(pod) && pod.Namespace == metav1.NamespaceSystem
	if kube.Finished(pod) || move.IsOwnedBy(pod, "DaemonSet") || isControlPlane {
		return false
	}

	return slices.ContainsFunc(pod.Spec.Volumes, func(vol v1.Volume) bool {
		return vol.HostPath != nil && mayHoldData(vol.HostPath) && move.CanWrite(pod, vol.Name)
	})
}

// systemFolders hold what a new machine has too, or what no reboot keeps.
var systemFolders = []string{
	"/run", "/var/run", "/proc", "/sys", "/etc", "/usr", "/lib/modules", "/opt/cni", "/var/log",
	"/var/lib/kubelet", "/var/lib/containerd", "/var/lib/docker", "/dev/shm", "/dev/dri", "/dev/net", "/dev/bus", "/dev/fuse", "/dev/kvm",
}

func mayHoldData(source *v1.HostPathVolumeSource) bool {
	if kind := ptr.Deref(source.Type, v1.HostPathUnset); kind == v1.HostPathSocket || kind == v1.HostPathCharDev {
		return false
	}

	// Users do keep databases below /usr/local.
	folder := path.Clean(source.Path) + "/"
	isSystem := slices.ContainsFunc(systemFolders, func(system string) bool { return strings.HasPrefix(folder, system+"/") })
	return !isSystem || strings.HasPrefix(folder, "/usr/local/")
}
