package csiprovisioner

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	csitrans "k8s.io/csi-translation-lib"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// migration translates between the objects of an in-tree plugin and those of the CSI driver that
// replaces it.
type migration struct {
	translator csitrans.CSITranslator
	// inTree is the plugin's name, or empty if the driver replaces none.
	inTree string
}

func newMigration(driver string) migration {
	m := migration{translator: csitrans.New()}
	if name, err := m.translator.GetInTreeNameFromCSIName(driver); err == nil && m.translator.IsMigratedCSIDriverByName(driver) {
		m.inTree = name
	}
	return m
}

// AdditionalNames returns the in-tree provisioners that were migrated to the driver.
func (p *Provisioner) AdditionalNames() []string {
	if p.migration.inTree == "" {
		return nil
	}
	return []string{p.migration.inTree}
}

// class returns the CSI form of a class.
func (m migration) class(ctx context.Context, class *storagev1.StorageClass) (csiClass *storagev1.StorageClass, migrated bool, err error) {
	if m.inTree == "" || class.Provisioner != m.inTree {
		return class, false, nil
	}

	translated, err := m.translator.TranslateInTreeStorageClassToCSI(klog.FromContext(ctx), m.inTree, class.DeepCopy())
	if err != nil {
		return nil, true, refuseClassf(class.Name, "%s parameters cannot be translated for the CSI driver: %v; correct them", m.inTree, err)
	}
	return translated, true, nil
}

// toInTree returns the in-tree form of a PersistentVolume.
func (m migration) toInTree(pv *v1.PersistentVolume) (*v1.PersistentVolume, error) {
	inTree, err := m.translator.TranslateCSIPVToInTree(pv)
	if err != nil {
		return nil, fmt.Errorf("translating PersistentVolume %s to %s: %s", pv.Name, m.inTree, csirequest.WithoutObject(err))
	}
	return inTree, nil
}

// CSIVolume returns the CSI volume of a CSI or in-tree PersistentVolume. It returns nil if there is
// none or the translation fails, in which case DeleteExt deletes nothing.
func (p *Provisioner) CSIVolume(pv *v1.PersistentVolume) *v1.CSIPersistentVolumeSource {
	if pv != nil && pv.Spec.NFS != nil {
		return nil // no driver has created it
	}
	return kube.CSISource(pv)
}
