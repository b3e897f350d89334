package placement

import (
	"maps"
	"strings"

	v1 "k8s.io/api/core/v1"
)

const (
	// migrationLabel stays on the pod that KubeVirt has created as the target of a live migration.
	migrationLabel = "kubevirt.io/migrationJobUID"
	// cpuModelPrefix begins the selector by which a migration keeps the CPU model of a running VM.
	cpuModelPrefix = "cpu-model-migration.node.kubevirt.io/"
)

// withoutMigrationSelectors returns a pod without the node selectors that only a VM's live migration needed. The VM's
// next pod does not have them. A host name is one of them, since a VM that is tied to one host cannot migrate.
func withoutMigrationSelectors(pod *v1.Pod) *v1.Pod {
	if pod.Labels[migrationLabel] == "" {
		return pod
	}

	next := *pod
	next.Spec.NodeSelector = maps.Clone(pod.Spec.NodeSelector)
	maps.DeleteFunc(next.Spec.NodeSelector, func(key, _ string) bool {
		return key == v1.LabelHostname || strings.HasPrefix(key, cpuModelPrefix)
	})
	return &next
}
