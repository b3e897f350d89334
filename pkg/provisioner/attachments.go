package provisioner

import (
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// attached says by what the volume of a PersistentVolume is attached, or empty.
// CSI forbids to delete a volume that is published.
func (ctrl *ProvisionController) attached(pv *v1.PersistentVolume) (string, error) {
	if !ctrl.guardAttached {
		return "", nil
	}
	if !ctrl.attachmentInformer.HasSynced() {
		return "", errors.New("the API server has not told of all VolumeAttachments, and the volume may be attached: allow list and watch of volumeattachments")
	}
	sources, err := ctrl.sourcesOf(pv)
	if err != nil {
		return "", err
	}
	for _, source := range sources {
		if found := ctrl.attachmentsBySource(source); len(found) > 0 {
			return fmt.Sprintf("VolumeAttachment %s attaches it to node %s", found[0].Name, found[0].Spec.NodeName), nil
		}
	}
	if src := ctrl.csiVolume(pv); ctrl.holds != nil && src != nil && ctrl.holds(volume.Handle(src.VolumeHandle)) {
		return "it is not certain that it is detached from all nodes", nil
	}
	return "", nil
}

// sourcesOf lists by what a VolumeAttachment may name the volume: any
// PersistentVolume of it, or itself.
func (ctrl *ProvisionController) sourcesOf(pv *v1.PersistentVolume) ([]string, error) {
	sources := []string{pv.Name}
	src := ctrl.csiVolume(pv)
	if src == nil {
		return sources, nil
	}
	same, err := ctrl.withVolumeOf(pv)
	if err != nil {
		return nil, err
	}
	for _, other := range same {
		sources = append(sources, other.Name)
	}
	slices.Sort(sources)
	return append(slices.Compact(sources), csiName(src)), nil
}

// onAttachmentGone wakes deletions that waited for it.
func (ctrl *ProvisionController) onAttachmentGone(va *storagev1.VolumeAttachment) {
	switch src := va.Spec.Source; {
	case src.PersistentVolumeName != nil:
		ctrl.wakePV(*src.PersistentVolumeName)
	case src.InlineVolumeSpec != nil && src.InlineVolumeSpec.CSI != nil:
		ctrl.wakeVolume(csiName(src.InlineVolumeSpec.CSI))
	}
}

// Released wakes the deletion of a volume that was held, see
// WithVolumeAttachments.
func (ctrl *ProvisionController) Released(handle volume.Handle) {
	select {
	case <-ctrl.queues:
		ctrl.wakeVolume(string(volume.UniqueName(ctrl.name, handle)))
	default: // nothing waits yet
	}
}

// wakePV wakes every PersistentVolume of the same volume as this one.
func (ctrl *ProvisionController) wakePV(name string) {
	pv, err := ctrl.volumes.Get(name)
	if err != nil {
		return
	}
	if src := ctrl.csiVolume(pv); src != nil {
		ctrl.wakeVolume(csiName(src))
	} else {
		ctrl.wake(pv)
	}
}

// wakeVolume wakes every PersistentVolume of a CSI volume.
func (ctrl *ProvisionController) wakeVolume(name string) {
	for _, pv := range ctrl.volumesByHandle(name) {
		ctrl.wake(pv)
	}
}

func (ctrl *ProvisionController) wake(pv *v1.PersistentVolume) {
	if ctrl.rules.shouldDelete(pv) {
		ctrl.deletions.renew(pv.Name)
	}
}
