package survey

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// checkUnmountable finds the nodes that the storage seems to refuse. They attract pods again when their hold ends,
// unless they are cordoned.
func (s *Surveyor) checkUnmountable() (problems []status.Problem) {
	volumes := map[string][]string{}
	for _, pv := range list[v1.PersistentVolume](s.volumes) {
		for _, node := range volume.ListedNodes(pv, volume.AnnotationUnmountableOn) {
			// The health monitor maintains the annotation only on bound volumes.
			if pv.Status.Phase == v1.VolumeBound && s.isOurs(pv) {
				volumes[node] = append(volumes[node], pv.Name)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		node := get[v1.Node](s.nodes, name)
		pvs := slices.Sorted(slices.Values(volumes[name]))
		if node == nil {
			continue
		}

		problems = append(problems, status.Problem{
			Code: status.NodeCannotMount, Warning: node.Spec.Unschedulable,
			Message: fmt.Sprintf("node %s could not mount PersistentVolume %s after a failover, and has used no volume of that storage since", name, pvs[0]),
			Remedy: fmt.Sprintf("cordon the node until the storage accepts it again (for Ceph, see ceph osd blocklist ls); this ends when a pod runs there with such a volume, or with kubectl annotate pv %s %s-",
				strings.Join(pvs, " "), volume.AnnotationUnmountableOn),
		})
	}
	return problems
}

// isOurs reports whether this installation moves a volume.
func (s *Surveyor) isOurs(pv *v1.PersistentVolume) bool {
	source := kube.CSISource(pv)
	return source != nil && s.cfg.Drivers.Has(source.Driver) && !s.cfg.Drivers.HasSidecar(source.Driver)
}

// checkDriverFencing warns of a ceph-csi that runs with its own fencing, which blocks a node that gets the taint
// out-of-service. ha-sidecar cluster checks all drivers, because they all see that taint.
func (s *Surveyor) checkDriverFencing() (problems []status.Problem) {
	namespaces := sets.New[string]()
	for _, pod := range list[v1.Pod](s.pods) {
		if !slices.ContainsFunc(pod.Spec.Containers, kube.EnablesFencing) {
			continue
		}
		if s.cfg.Drivers.IsCluster() || s.driverOfPlugin(pod) != "" {
			namespaces.Insert(pod.Namespace)
		}
	}

	for _, namespace := range sets.List(namespaces) {
		problems = append(problems, status.Problem{
			Code: status.DriverBlocksNodes, Warning: true,
			Message: "a driver in namespace " + namespace + " runs with --enable-fencing, so Ceph goes on refusing a node that has had the taint out-of-service, as after a power fence",
			Remedy:  "run the csi-addons controller with a NetworkFenceClass, which lifts the block, or remove the blocklist entry yourself once the node has rebooted",
		})
	}
	return problems
}
