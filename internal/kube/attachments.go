package kube

import (
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// AttachmentsByNode indexes the VolumeAttachments of all drivers by the name of their node.
func AttachmentsByNode(informer cache.SharedIndexInformer) (Index[storagev1.VolumeAttachment], error) {
	return NewIndex(informer, "ha-sidecar/node", func(va *storagev1.VolumeAttachment) []string { return []string{va.Spec.NodeName} })
}

// AttachmentsBySource indexes the VolumeAttachments of all drivers by the name of their
// PersistentVolume, or by the volume.UniqueName of their inline volume.
func AttachmentsBySource(informer cache.SharedIndexInformer) (Index[storagev1.VolumeAttachment], error) {
	return NewCompactIndex(informer, "ha-sidecar/source", func(va *storagev1.VolumeAttachment) []string {
		switch source := va.Spec.Source; {
		case source.PersistentVolumeName != nil:
			return []string{*source.PersistentVolumeName}
		case source.InlineVolumeSpec != nil && source.InlineVolumeSpec.CSI != nil:
			csi := source.InlineVolumeSpec.CSI
			return []string{string(volume.UniqueName(csi.Driver, volume.Handle(csi.VolumeHandle)))}
		default:
			return nil
		}
	})
}
