package classfence

import (
	"fmt"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// Annotation on a StorageClass declares its Kind.
const Annotation = "ha-sidecar.io/fence"

// Kind is a fence that a class can declare.
type Kind string

// The kinds.
const (
	None    Kind = "none"
	Detach  Kind = "detach"
	Network Kind = "network"
)

// maxValue bounds what an error quotes of a value.
const maxValue = 80

// Parse reads a kind, whatever its case and the blanks around it.
func Parse(value string) (Kind, error) {
	switch kind := Kind(strings.ToLower(strings.TrimSpace(value))); kind {
	case None, Detach, Network:
		return kind, nil
	}
	return None, fmt.Errorf("%q is not detach, network or none", text.Truncate(value, maxValue))
}

// ParseFlag reads the CLASS=KIND items of --class-fences.
func ParseFlag(items []string) (map[string]Kind, error) {
	kinds := map[string]Kind{}
	for _, item := range items {
		if strings.TrimSpace(item) == "" {
			continue
		}

		class, value, paired := strings.Cut(item, "=")
		class = strings.ToLower(strings.TrimSpace(class))
		if !paired || len(validation.IsDNS1123Subdomain(class)) > 0 {
			return nil, fmt.Errorf("%q is not CLASS=KIND, such as managed-csi=detach", item)
		}

		kind, err := Parse(value)
		if err != nil {
			return nil, fmt.Errorf("the fence of StorageClass %s: %w", class, err)
		}

		if earlier, ok := kinds[class]; ok && earlier != kind {
			return nil, fmt.Errorf("StorageClass %s has both %s and %s", class, earlier, kind)
		}

		kinds[class] = kind
	}

	return kinds, nil
}

// DriverOf returns the CSI driver of a class, also if the class names the in-tree plugin that the driver has replaced.
func DriverOf(class *storagev1.StorageClass) string {
	if driver, err := csitranslation.New().GetCSINameFromInTreeName(class.Provisioner); err == nil {
		return driver
	}
	return class.Provisioner
}

// CheckDetach fails if a driver's detach is known to be no fence. object is nil if the driver has no CSIDriver.
func CheckDetach(driver string, object *storagev1.CSIDriver) error {
	if known := catalog.DriverNamed(driver); known.DetachLeavesAccess() {
		return fmt.Errorf("driver %s %s", driver, known.Unpublish)
	}
	if strings.Contains(driver, "/") {
		return fmt.Errorf("provisioner %s is not a CSI driver", driver)
	}
	if !kube.AttachRequired(driver, object) {
		return fmt.Errorf("driver %s has no VolumeAttachments (attachRequired is false)", driver)
	}
	return nil
}

// BlocksAddresses reports whether the fence cuts a node off from the whole storage, and not from one attachment.
func (k Kind) BlocksAddresses() bool { return k == Network }

// Check fails if the kind is known to be no fence for a driver, whose CSIDriver may be nil.
func (k Kind) Check(name string, driver *storagev1.CSIDriver) error {
	if k == Detach {
		return CheckDetach(name, driver)
	}
	return nil
}
