package kube

import (
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// NFSDriver names the kubelet's own NFS plugin, which ha-sidecar cluster treats as a CSI driver without attachments
// (ADR 75). No CSI driver can have this name, so no sidecar selects it.
const NFSDriver = "kubernetes.io/nfs"

// nfsSource translates an nfs: PersistentVolume. Its handle is its name, after which the kubelet names its mount points.
func nfsSource(pv *v1.PersistentVolume) *v1.CSIPersistentVolumeSource {
	return &v1.CSIPersistentVolumeSource{Driver: NFSDriver, VolumeHandle: pv.Name, FSType: "nfs", ReadOnly: pv.Spec.NFS.ReadOnly}
}

// NFSMount is one of the mounts that the kubelet makes for each pod with an nfs: volume.
type NFSMount struct {
	// Name is that of a PersistentVolume, or of an inline volume of the pod. The node has nothing to tell the two apart.
	Name string
	Pod  types.UID
}

// Handle returns the handle under which the node monitor reports the mount.
func (m NFSMount) Handle(drivers volume.Drivers) volume.Handle {
	return drivers.Join(NFSDriver, m.Name+"/"+string(m.Pod))
}

// ParseNFSMount is the inverse of Handle. found is false for the handle of a CSI volume.
func ParseNFSMount(drivers volume.Drivers, handle volume.Handle) (_ NFSMount, found bool) {
	driver, id := drivers.Split(handle)
	name, pod, _ := strings.Cut(id, "/")
	return NFSMount{Name: name, Pod: types.UID(pod)}, driver == NFSDriver
}

// VolumeHandle returns the handle of the PersistentVolume that has the mount's name.
func (m NFSMount) VolumeHandle(drivers volume.Drivers) volume.Handle {
	return drivers.Join(NFSDriver, m.Name)
}

// InlineSource returns the source of the mount if it is an inline volume of its pod, and otherwise nil.
func (m NFSMount) InlineSource(pod *v1.Pod) *v1.NFSVolumeSource {
	for i := range pod.Spec.Volumes {
		if vol := &pod.Spec.Volumes[i]; vol.Name == m.Name {
			return vol.NFS
		}
	}
	return nil
}

// HasNFSVolumes returns a function that reports whether the cluster has a bound nfs: PersistentVolume.
func HasNFSVolumes(volumes cache.SharedIndexInformer) (func() bool, error) {
	const name = sharedIndex + "nfs"
	_, err := NewIndex(volumes, name, func(pv *v1.PersistentVolume) []string {
		if pv.Spec.NFS != nil && pv.Status.Phase == v1.VolumeBound {
			return []string{NFSDriver}
		}
		return nil
	})
	return func() bool { return len(volumes.GetIndexer().ListIndexFuncValues(name)) > 0 }, err
}
