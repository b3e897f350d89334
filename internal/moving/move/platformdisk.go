package move

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// IsPlatformDisk reports whether a volume, which may be nil, is a disk of the platform that runs a node, as EBS is of
// AWS. Only one node may have it, so no other gets it before the platform has taken it from this one.
func IsPlatformDisk(pv *v1.PersistentVolume, node *v1.Node) bool {
	source := kube.CSISource(pv)
	if source == nil || !volume.Exclusive(pv) || NamesNetworkFilesystem(pv) {
		return false
	}
	return catalog.DriverNamed(source.Driver).Platform == catalog.PlatformOf(node.Spec.ProviderID)
}

// WritesOnlyPlatformDisks reports whether all that a pod can write beyond its own life is such a disk.
func WritesOnlyPlatformDisks(pod *v1.Pod, claims []Claim, node *v1.Node) bool {
	claims = slices.Clone(claims)
	for i := range claims {
		claims[i].Ours = IsPlatformDisk(claims[i].PV, node)
	}
	return Unfenced(pod, claims) == ""
}
