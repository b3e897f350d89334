package main

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// replicasAvoid are the values that keep ha-sidecar off the nodes that will fail. An election
// would lengthen only some runs, and a partition does not cut off the pods of a virtual node.
func replicasAvoid(nodes ...string) []string {
	const term = "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0]."
	return []string{term + "key=" + v1.LabelHostname, term + "operator=NotIn", term + "values={" + strings.Join(nodes, ",") + "}"}
}

// showPods prints where the scheduler has put the chart's pods.
func showPods(world *rig.Rig) {
	for _, pod := range world.InstalledPods() {
		var containers []string
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			containers = append(containers, c.Name)
		}
		fmt.Printf("    %-31s on %s: %s\n", pod.Name, pod.Spec.NodeName, strings.Join(containers, ", "))
	}
}

// checkAudit checks and prints which accounts the chart's pods used.
func checkAudit(world *rig.Rig) (map[string]int, error) {
	requests, err := world.CheckInstalledAudit()
	if err != nil {
		return nil, fmt.Errorf("checking the audit log: %w", err)
	}
	fmt.Println("\nThe audit log: ha-sidecar and the node monitors used only the chart's ServiceAccounts, each pod with\nits own token. No request was refused.")
	for _, pod := range world.InstalledPods() {
		fmt.Printf("  %5d requests as %s/%s by %s on %s\n", requests[pod.Name], pod.Namespace, pod.Spec.ServiceAccountName, pod.Name, pod.Spec.NodeName)
	}
	return requests, nil
}
