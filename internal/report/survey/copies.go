package survey

import (
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	volumehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// checkCopies warns of each StorageClass in use that keeps a volume on one node only. It changes no forecast, because
// Kubernetes does not show which node that is.
func (s *Surveyor) checkCopies() (problems []status.Problem) {
	inUse := sets.New[string]()
	for _, pv := range list[v1.PersistentVolume](s.volumes) {
		if pv.Spec.ClaimRef != nil && s.isOurs(pv) {
			inUse.Insert(volumehelpers.GetPersistentVolumeClass(pv))
		}
	}

	for _, name := range sets.List(inUse) {
		class := get[storagev1.StorageClass](s.classes, name)
		if class == nil {
			continue
		}

		parameter := catalog.DriverNamed(class.Provisioner).CopiesParameter
		if parameter != "" && strings.TrimSpace(class.Parameters[parameter]) == "1" {
			problems = append(problems, status.Problem{
				Code: status.VolumesOnOneNode, Warning: true,
				Message: fmt.Sprintf("StorageClass %s stores each volume on one node (%s: 1); if that node died, no move would bring the volume's pod back", name, parameter),
				Remedy:  "unless the application replicates its own data, give the volumes more replicas, and use a class that asks for them",
			})
		}
	}
	return problems
}
