package kube

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"
)

// AttachRequired reports whether a driver's volumes have VolumeAttachments. They do if it has no CSIDriver.
func AttachRequired(driver *storagev1.CSIDriver) bool {
	return driver == nil || ptr.Deref(driver.Spec.AttachRequired, true)
}

// IsAttacher reports whether a container seems to be a csi-attacher.
func IsAttacher(c v1.Container) bool { return strings.Contains(c.Name, "attacher") }

// HasAttacher reports whether a pod has such a container.
func HasAttacher(pod *v1.Pod) bool { return slices.ContainsFunc(pod.Spec.Containers, IsAttacher) }
