package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// scalePatch sets the replicas of a Deployment, and makes new ones prefer the nodes with a label. No node has that
// label outside PlacePods, so the preference does not influence a failover.
const scalePatch = `{"spec": {"replicas": %d, "template": {"spec": {"affinity": {"nodeAffinity": {
	"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": {"matchExpressions": [{"key": %q, "operator": "Exists"}]}}]
}}}}}}`

// errMisplaced means that the scheduler chose another node than the preferred one.
var errMisplaced = errors.New("a replica was scheduled to another node")

// MoveTo makes the machine's replica the leader of a program of the control plane.
func (e Election) MoveTo(ctx context.Context, node string) error {
	former := e.leaderHost()
	if former == node {
		return nil
	}

	others := slices.DeleteFunc(slices.Clone(e.rig.Machines), func(m *Machine) bool { return m.Name == node })
	for _, m := range others {
		if err := m.signal(ctx, e.Program, "STOP"); err != nil {
			return err
		}
	}

	// A renewal that was already sent can undo the release. The Lease then expires by itself.
	if err := e.release(ctx); err != nil {
		return err
	}
	if err := e.rig.Await(ctx, e.Program+" leads on "+node, func() bool { return e.leaderHost() == node }); err != nil {
		return err
	}

	// The former leader would go on working until it has noticed. Its machine starts it again as a standby.
	for _, m := range others {
		signal := "CONT"
		if m.Name == former {
			signal = "KILL"
		}
		if err := m.signal(ctx, e.Program, signal); err != nil {
			return err
		}
	}
	return nil
}

// PlacePods replaces the replicas of a Deployment with a leader and a standby on the given nodes. It also replaces a
// replica that is in place, because old connections lead only to the API servers that have survived every fault.
func (e Election) PlacePods(ctx context.Context, leader, standby string) (err error) {
	// The scheduler may see a new pod before the node's label.
	const attempts = 3
	for range attempts {
		if err = e.replacePods(ctx, leader, standby); !errors.Is(err, errMisplaced) {
			break
		}
	}
	return err
}

func (e Election) replacePods(ctx context.Context, leader, standby string) error {
	if err := e.scale(ctx, 0); err != nil {
		return err
	}
	if err := e.rig.Await(ctx, "the pods of "+e.Program+" are gone", func() bool { return len(e.Pods()) == 0 }); err != nil {
		return err
	}

	// external-attacher keeps its Lease when it exits.
	if e.leaderHost() != "" {
		if err := e.release(ctx); err != nil {
			return err
		}
	}

	if err := e.addPod(ctx, 1, leader); err != nil {
		return err
	}
	if err := e.rig.Await(ctx, e.Program+" leads on "+leader, func() bool {
		pods := e.Pods()
		return len(pods) == 1 && pods[0].Name == e.leaderHost()
	}); err != nil {
		return err
	}

	return e.addPod(ctx, 2, standby)
}

// addPod raises the number of replicas by one, and waits until the new pod is scheduled to the node.
func (e Election) addPod(ctx context.Context, replicas int, node string) error {
	if err := e.rig.labelNode(ctx, node, e.preferredLabel(), new("true")); err != nil {
		return err
	}
	if err := e.scale(ctx, replicas); err != nil {
		return err
	}

	var pods []*v1.Pod
	if err := e.rig.Await(ctx, "a new pod of "+e.Program+" is scheduled", func() bool {
		pods = e.Pods()
		return len(pods) == replicas && !slices.ContainsFunc(pods, func(pod *v1.Pod) bool { return pod.Spec.NodeName == "" })
	}); err != nil {
		return err
	}

	if err := e.rig.labelNode(ctx, node, e.preferredLabel(), nil); err != nil {
		return err
	}
	if !slices.ContainsFunc(pods, func(pod *v1.Pod) bool { return pod.Spec.NodeName == node }) {
		return fmt.Errorf("placing %s on %s: %w", e.Program, node, errMisplaced)
	}
	return nil
}

func (e Election) preferredLabel() string { return "rig.test/preferred-by-" + e.Program }

func (e Election) scale(ctx context.Context, replicas int) error {
	patch := fmt.Appendf(nil, scalePatch, replicas, e.preferredLabel())
	if _, err := e.rig.Client.AppsV1().Deployments(e.namespace).Patch(ctx, e.deployment, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("scaling %s: %w", e.deployment, err)
	}
	return nil
}
