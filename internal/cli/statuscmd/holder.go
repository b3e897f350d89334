package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// findHolders returns the running pods that may be the holder, which is a pod's name or, on the host's network, a
// node's. With --leader-election-namespace the pod is in another namespace than its Lease.
func (c *cluster) findHolders(ctx context.Context, namespace, holder string) (pods []*v1.Pod, err error) {
	if holder == "" {
		return nil, nil
	}
	for i, search := range []struct {
		namespace string
		fields    fields.Set
	}{
		{namespace, fields.Set{"metadata.name": holder}},
		{namespace, fields.Set{"spec.nodeName": strings.ToLower(holder), "spec.hostNetwork": "true"}},
		{metav1.NamespaceAll, fields.Set{"metadata.name": holder}},
	} {
		search.fields["status.phase"] = string(v1.PodRunning)
		list, err := c.CoreV1().Pods(search.namespace).List(ctx, metav1.ListOptions{FieldSelector: search.fields.AsSelector().String()})
		if err != nil && i == 0 {
			return nil, fmt.Errorf("searching for the leader's pod: %w", cmp.Or(context.Cause(ctx), err))
		}
		for j := 0; err == nil && j < len(list.Items); j++ {
			pods = append(pods, &list.Items[j])
		}
		if len(pods) > 0 {
			break
		}
	}
	return narrow(pods, func(pod *v1.Pod) bool { return slices.ContainsFunc(containersOf(pod), isOurs) }), nil
}

// narrow returns the likely candidates or, if there are none, all. In a vendor's pod ha-sidecar's container and
// image can have any name.
func narrow[T any](candidates []T, isLikely func(T) bool) []T {
	if !slices.ContainsFunc(candidates, isLikely) {
		return candidates
	}
	return slices.DeleteFunc(candidates, func(c T) bool { return !isLikely(c) })
}

func isOurs(c v1.Container) bool { return strings.Contains(c.Name+" "+c.Image, "ha-sidecar") }

// containersOf leaves out the node monitor, which has ha-sidecar's image and an endpoint, and never leads.
func containersOf(pod *v1.Pod) []v1.Container {
	return slices.DeleteFunc(slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers), func(c v1.Container) bool {
		return slices.Contains(slices.Concat(c.Command, c.Args), "node-monitor")
	})
}

var endpointFlag = regexp.MustCompile(`-(?:http[-_]endpoint|metrics[-_]address)[= ]\S*:(\d+)`)

// endpointPorts returns the ports on which ha-sidecar may listen.
func endpointPorts(pod *v1.Pod) (ports []string) {
	for _, c := range narrow(containersOf(pod), isOurs) {
		if found := endpointFlag.FindAllStringSubmatch(coverage.CommandLine(c), -1); found != nil {
			ports = append(ports, found[len(found)-1][1])
		}
	}
	return ports
}

// ownLabels may differ between the replicas of a workload, at least during a rollout.
var ownLabels = []string{
	appsv1.DefaultDeploymentUniqueLabelKey, appsv1.ControllerRevisionHashLabelKey, appsv1.StatefulSetPodNameLabel, appsv1.PodIndexLabel,
	"app.kubernetes.io/version", "helm.sh/chart", "chart",
}

// checkReplicas requires a ready standby on another node than the leader's.
func (c *cluster) checkReplicas(ctx context.Context, leader *v1.Pod) []status.Problem {
	shared := maps.Clone(leader.Labels)
	maps.DeleteFunc(shared, func(key, _ string) bool { return slices.Contains(ownLabels, key) })
	list, err := c.CoreV1().Pods(leader.Namespace).List(ctx, metav1.ListOptions{LabelSelector: labels.Set(shared).String()})
	if err != nil {
		return nil
	}

	// A rollback brings the upstream sidecars back, and two attachers without an election can give a volume to two nodes.
	remedy := "run two replicas, on different nodes"
	if slices.ContainsFunc(leader.Spec.Containers, isInjected) {
		remedy = "if the driver's own manifests give all its sidecars --leader-election, " + remedy
	}

	for _, pod := range list.Items {
		isReplica := pod.Spec.Containers[0].Name == leader.Spec.Containers[0].Name && pod.DeletionTimestamp == nil && !kube.Finished(&pod)
		if !isReplica || pod.Spec.NodeName == leader.Spec.NodeName {
			continue
		}
		if move.IsReady(&pod) {
			return nil
		}
		remedy = fmt.Sprintf("see why the other replica is not ready: kubectl describe pod -n %s %s", pod.Namespace, pod.Name)
	}
	return []status.Problem{{
		Code: status.OneReplica, Warning: true,
		Message: fmt.Sprintf("the leader on node %s has no ready standby on another node; if that node fails, nothing is moved until Kubernetes has replaced pod %s", leader.Spec.NodeName, leader.Name),
		Remedy:  remedy,
	}}
}

func isInjected(c v1.Container) bool {
	return slices.ContainsFunc(c.Env, func(variable v1.EnvVar) bool { return variable.Name == coverage.EnvInjected })
}
