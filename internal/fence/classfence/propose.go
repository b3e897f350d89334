package classfence

import (
	"fmt"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
)

// Propose returns the fence that is worth testing for a class, or None, and a clause that says why. It is advice, and
// decides nothing. object is nil if the driver has no CSIDriver.
func Propose(class *storagev1.StorageClass, object *storagev1.CSIDriver) (kind Kind, why string) {
	driver := DriverOf(class)
	known := catalog.DriverNamed(driver)
	attaches := kube.AttachRequired(driver, object)

	switch err := CheckDetach(driver, object); {
	case known.Fence == catalog.Network && attaches:
		return Network, "Ceph can block a node's addresses, through kubernetes-csi-addons"
	case known.Fence == catalog.Network:
		return None, fmt.Sprintf("driver %s has no VolumeAttachments, on which Ceph's fence is recorded", driver)
	case err != nil:
		return None, err.Error()
	case known.Fence == catalog.DetachHangs:
		return None, "driver " + driver + " " + known.Unpublish
	case SortOfClass(class).Share:
		return None, fmt.Sprintf("driver %s is not known to revoke access to a network filesystem", driver)
	}

	return Detach, "driver " + driver + " " + known.Unpublish
}

// IsListed reports whether the catalog knows a driver, and proposes this fence for its class. A pass of the test is then
// enough to declare it. Of any other driver it is unknown whether the fence also works on a node that is unreachable.
func IsListed(class *storagev1.StorageClass, object *storagev1.CSIDriver, kind Kind) bool {
	proposed, _ := Propose(class, object)
	return proposed == kind && catalog.DriverNamed(DriverOf(class)).Title != ""
}
