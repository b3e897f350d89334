// Package csirequest builds the parts that several requests to the driver have in common: the volume, its
// capability and the secrets. It also knows which errors end a call.
package csirequest

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/kubernetes-csi/csi-lib-utils/accessmodes"
	v1 "k8s.io/api/core/v1"
	csitranslation "k8s.io/csi-translation-lib"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"
)

// ParameterPrefix begins the parameters that are for the sidecar, or come from it.
const ParameterPrefix = "csi.storage.k8s.io/"

// The parameters that name a volume's objects.
const (
	ParameterClaimName      = ParameterPrefix + "pvc/name"
	ParameterClaimNamespace = ParameterPrefix + "pvc/namespace"
	ParameterVolumeName     = ParameterPrefix + "pv/name"
)

// Translate returns the CSI form of a PersistentVolume whose in-tree plugin a driver has replaced, and otherwise pv
// itself. The result is read-only.
func Translate(pv *v1.PersistentVolume) (*v1.PersistentVolume, error) {
	translator := csitranslation.New()
	if pv.Spec.CSI != nil || !translator.IsPVMigratable(pv) {
		return pv, nil
	}
	translated, err := translator.TranslateInTreePVToCSI(klog.Background(), pv)
	if err != nil {
		return nil, fmt.Errorf("translating PersistentVolume %s to CSI: %s", pv.Name, WithoutObject(err))
	}
	return translated, nil
}

// WithoutObject removes the dump of the PersistentVolume from an error of the translator. The dump is long, and the
// volume attributes do not belong in events.
func WithoutObject(err error) string {
	text := err.Error()
	from, to := strings.Index(text, "PV:"), strings.LastIndex(text, "Error:")
	if from < 0 || to < from {
		return text
	}
	return text[:from] + text[to+len("Error:"):]
}

// Access is how a volume is used.
type Access struct {
	Modes      []v1.PersistentVolumeAccessMode
	VolumeMode *v1.PersistentVolumeMode
	FSType     string
	MountFlags []string
}

// Capability converts the access. It fails if the modes do not map to one access mode of CSI.
func (a Access) Capability(singleNodeMultiWriter bool) (*csi.VolumeCapability, error) {
	mode, err := accessmodes.ToCSIAccessMode(a.Modes, singleNodeMultiWriter)
	if err != nil {
		return nil, err
	}
	capability := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	if ptr.Deref(a.VolumeMode, "") == v1.PersistentVolumeBlock {
		capability.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	} else {
		capability.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: a.FSType, MountFlags: a.MountFlags}}
	}
	return capability, nil
}

// CapabilityOf returns the capability of a PersistentVolume in its CSI form.
func CapabilityOf(pv *v1.PersistentVolume, defaultFSType string, singleNodeMultiWriter bool) (*csi.VolumeCapability, error) {
	access := Access{Modes: pv.Spec.AccessModes, VolumeMode: pv.Spec.VolumeMode, FSType: cmp.Or(pv.Spec.CSI.FSType, defaultFSType), MountFlags: pv.Spec.MountOptions}
	capability, err := access.Capability(singleNodeMultiWriter)
	if err != nil {
		return nil, fmt.Errorf("access modes of PersistentVolume %s: %w", pv.Name, err)
	}
	return capability, nil
}
