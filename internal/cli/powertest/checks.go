package powertest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/controlplane"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

func (t Test) dryRun(ctx context.Context, f *power.File) error {
	node, err := nodestate.ReadNode(ctx, t.Client, t.Node)
	if err != nil {
		return err
	}
	pods, err := t.listPodsOf(ctx, node.Node)
	if err != nil {
		return err
	}

	if err := t.checkMayStop(ctx, f, node.Node, pods); err != nil {
		return err
	}
	t.printf("Node %s may be tested once it is drained", t.Node)
	return nil
}

// checkNode requires a drained node that may be switched off.
func (t Test) checkNode(ctx context.Context, f *power.File, node *v1.Node) error {
	pods, err := t.listPodsOf(ctx, node)
	if err != nil {
		return err
	}
	if err := t.checkMayStop(ctx, f, node, pods); err != nil {
		return err
	}

	drain := "drain it first: kubectl drain --ignore-daemonsets " + node.Name
	switch {
	case node.Name == t.OwnNode:
		return fmt.Errorf("this pod runs on node %s, and could not switch it on again: use another", node.Name)
	case !node.Spec.Unschedulable:
		return fmt.Errorf("node %s is not cordoned: %s", node.Name, drain)
	}

	for _, pod := range pods {
		reason := move.CheckOwner(pod).Reason
		staysInDrain := reason == move.DaemonSet || reason == move.Mirror
		runsHere := pod.Spec.NodeName == node.Name && !kube.Finished(pod)
		if runsHere && !staysInDrain {
			return fmt.Errorf("node %s still has pod %s: %s", node.Name, move.PodName(pod), drain)
		}
	}
	return nil
}

// checkMayStop requires a machine that has a device, and nothing to lose. pods are from listPodsOf.
func (t Test) checkMayStop(ctx context.Context, f *power.File, node *v1.Node, pods []*v1.Pod) error {
	list, err := t.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing the nodes: %w", err)
	}
	nodes := pointersTo(list.Items)

	harm, err := t.findHarm(ctx, f, node, nodes, pods)
	if err != nil {
		return err
	}
	if obstacle := cmp.Or(f.FindObstacle(node, f.FindSharers(nodes)), harm); obstacle != "" {
		return fmt.Errorf("node %s is not switched off: %s", node.Name, obstacle)
	}

	for _, pod := range pods {
		if wouldLoseData(f, node, pod) {
			return fmt.Errorf("node %s is not switched off: stopping it erases its local disks, and pod %s has opted out; test another node, or set localDisks in its entry", node.Name, move.PodName(pod))
		}
	}
	return nil
}

// listPodsOf returns the pods that are on the node, or that wait for it.
func (t Test) listPodsOf(ctx context.Context, node *v1.Node) (pods []*v1.Pod, _ error) {
	for _, boundTo := range []string{node.Name, ""} {
		list, err := t.Client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", boundTo).String()})
		if err != nil {
			return nil, fmt.Errorf("listing the pods of node %s: %w", node.Name, err)
		}
		for _, pod := range pointersTo(list.Items) {
			if pod.Spec.NodeName == node.Name || awaitsHostPath(pod, node) {
				pods = append(pods, pod)
			}
		}
	}
	return pods, nil
}

// awaitsHostPath reports whether a pending pod with a hostPath volume could run on the node. It may be the successor of a
// storage pod that the drain has evicted, such as an OSD, whose data is still there.
func awaitsHostPath(pod *v1.Pod, node *v1.Node) bool {
	hasHostPath := slices.ContainsFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.HostPath != nil })
	if pod.Spec.NodeName != "" || !hasHostPath {
		return false
	}
	selects, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node)
	return selects || err != nil
}

// wouldLoseData reports whether the test would erase the disks of a pod that has opted out. Such an opt-out is a sign of
// data on the node's disks that no PersistentVolume shows.
func wouldLoseData(f *power.File, node *v1.Node, pod *v1.Pod) bool {
	return move.CheckOwnScope(pod).Reason != "" && f.ErasesDisks(node)
}

// findHarm describes what else would be lost with the machine, or returns "". ownPods are from listPodsOf.
func (t Test) findHarm(ctx context.Context, f *power.File, node *v1.Node, nodes []*v1.Node, ownPods []*v1.Pod) (string, error) {
	var pods []*v1.Pod
	for _, namespace := range kube.ControlPlaneNamespaces {
		list, err := t.Client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return "", fmt.Errorf("listing the pods of namespace %s: %w", namespace, err)
		}
		pods = append(pods, pointersTo(list.Items)...)
	}

	isUp := func(member *v1.Node) bool {
		return nodestate.Reported(member).Ready() && t.hasFreshLease(ctx, member.Name)
	}
	if why := controlplane.Find(nodes, pods, isUp).WhyNeeded(node.Name); why != "" || !f.ErasesDisks(node) {
		return why, nil
	}

	volumes, err := t.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", fmt.Errorf("listing the PersistentVolumes: %w", err)
	}
	csiNode, err := t.Client.StorageV1().CSINodes().Get(ctx, node.Name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return "", fmt.Errorf("reading CSINode %s: %w", node.Name, err)
	}
	return power.DescribeLoss(node, localdisks.Find(pointersTo(volumes.Items), ownPods).Describe(node, csiNode)), nil
}

// hasFreshLease reports whether a node has renewed its Lease lately. One that has just failed stays Ready for most of a
// minute.
func (t Test) hasFreshLease(ctx context.Context, node string) bool {
	duration, err := nodestate.ReadLeaseDuration(ctx, t.Client, node)
	if err != nil {
		return false
	}
	renewed, err := nodestate.ReadRenewTime(ctx, t.Client, node)
	return err == nil && time.Since(renewed) < duration/2
}

func pointersTo[T any](items []T) (pointers []*T) {
	for i := range items {
		pointers = append(pointers, &items[i])
	}
	return pointers
}
