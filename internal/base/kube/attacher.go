package kube

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"
)

// AttachRequired reports whether a driver's volumes have VolumeAttachments. object is nil if the driver has no CSIDriver,
// and those of a CSI driver then have them.
func AttachRequired(driver string, object *storagev1.CSIDriver) bool {
	if object == nil {
		return driver != NFSDriver
	}
	return ptr.Deref(object.Spec.AttachRequired, true)
}

// IsAttacher reports whether a container seems to be a csi-attacher.
func IsAttacher(c v1.Container) bool { return strings.Contains(c.Name, "attacher") }

// HasAttacher reports whether a pod has such a container.
func HasAttacher(pod *v1.Pod) bool { return slices.ContainsFunc(pod.Spec.Containers, IsAttacher) }
