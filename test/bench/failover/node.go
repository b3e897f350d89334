package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	// nodePool is how many nodes each of the two pods has to itself.
	nodePool = 3
	// nodeMedianBar and nodeMaxBar are how much longer than the script a failover may take.
	nodeMedianBar = 200 * time.Millisecond
	nodeMaxBar    = 500 * time.Millisecond
	// scriptHold is the script's taint in place of ha-sidecar's.
	scriptHold = "failoverbench/hold"
)

var (
	// shortNodeGrace shortens kube-controller-manager's node grace period, which is not being measured.
	shortNodeGrace = []string{"kube-controller-manager=--node-monitor-grace-period=8s", "kube-controller-manager=--node-monitor-period=1s"}

	nodeRows = []row{
		{what: "signal -> accepted", of: signalToAccepted},
		{what: "accepted -> attached elsewhere", of: acceptedToAttached},
		{what: "floor: signal -> accepted", floor: true, of: signalToAccepted},
		{what: "floor: accepted -> attached elsewhere", floor: true, of: acceptedToAttached},
	}
)

// nodePhase measures one pod on a node that is powered off, and in turn another one on a
// node of its own, which a script moves.
func nodePhase(runs int) phase {
	return phase{
		name: "node",
		title: fmt.Sprintf("Nodes powered off: %d failovers of one pod, each followed by one of a pod that a script moves, in place of ha-sidecar.\n"+
			"The script takes the same steps, and checks nothing", runs),
		bound: time.Duration(runs+1) * 2 * moveBound,
		config: rig.Config{
			FastControllers: true,
			Nodes:           2 * nodePool, Replicas: 1, Values: values("failover.maxFailingNodes=100%"),
			SidecarArgs: []string{"--lease-grace=3s", "--suspect-for=100ms", "--workload-free-moves=1000"},
			NodeArgs:    []string{"--lease-renew-interval=1s"},
			ClusterArgs: shortNodeGrace,
		},
		measure: func(ctx context.Context, world *rig.Rig) (moved, scripted []observation, err error) {
			b, err := newBench(ctx, world, 2, time.Second, func(i int, t *v1.PodTemplateSpec) {
				keepOn(t, world.Nodes[i*nodePool:(i+1)*nodePool])
				if i == 1 {
					t.Annotations[volume.ScopeKey] = "disabled"
				}
			})
			if err != nil {
				return nil, nil, err
			}
			for i := range runs {
				s, err := bounded(ctx, 0, b.loseNode)
				if err != nil {
					return nil, nil, fmt.Errorf("failover %d: %w", i+1, err)
				}
				moved = append(moved, s)
				if s, err = bounded(ctx, 1, b.loseNode); err != nil {
					return nil, nil, fmt.Errorf("the script's failover %d: %w", i+1, err)
				}
				scripted = append(scripted, s)
			}
			changes := world.Observer.Changes()
			return moved, scripted, errors.Join(complete(changes, moved, true), complete(changes, scripted, true))
		},
		rows: nodeRows,
		bars: func(failovers, scripted []Sample) []Bar {
			ours, floor := statsOf(pick(failovers, acceptedToAttached)), statsOf(pick(scripted, acceptedToAttached))
			return []Bar{
				{What: fmt.Sprintf("a node is powered off: p50 of accepted -> attached is at most %v above the script's", nodeMedianBar), Limit: nodeMedianBar.Seconds(), Seconds: ours.P50 - floor.P50},
				{What: fmt.Sprintf("a node is powered off: p99 of accepted -> attached is at most %v above the script's", nodeMaxBar), Limit: nodeMaxBar.Seconds(), Seconds: ours.P99 - floor.P99},
			}
		},
	}
}

// keepOn restricts a pod to some nodes, preferring the first.
func keepOn(t *v1.PodTemplateSpec, nodes []*rig.Node) {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	t.Spec.Affinity = rig.Prefer(names[0])
	t.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution = &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
		MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: names}},
	}}}
}

func (b *bench) node(name string) *rig.Node {
	return b.Nodes[slices.IndexFunc(b.Nodes, func(n *rig.Node) bool { return n.Name == name })]
}

// loseNode powers off the node of the pod of a StatefulSet, the first for ha-sidecar to
// move and the second for the script, and starts the node again.
func (b *bench) loseNode(ctx context.Context, set int) (observation, error) {
	old := b.pod(b.sets[set])
	node, begun, decider := b.node(old.Spec.NodeName), time.Now(), sidecarUser
	if err := node.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		return observation{}, err
	}
	if set == 1 {
		decider = scriptUser
		if err := b.script(ctx, old); err != nil {
			return observation{}, fmt.Errorf("the script: %w", err)
		}
	}
	s, err := b.watchMove(ctx, old, begun)
	s.decider = decider
	if err := errors.Join(err, node.StartAgent(ctx)); err != nil {
		return s, err
	}
	if err := b.AwaitNodeReady(ctx, node.Name); err != nil {
		return s, err
	}
	if err := b.taint(ctx, node.Name, false, scriptHold, v1.TaintNodeOutOfService); err != nil {
		return s, err
	}
	return s, b.Await(ctx, "pods may run on "+node.Name+" again", func() bool { return len(b.Node(node.Name).Spec.Taints) == 0 })
}

// script moves a pod off a failed node without any checks. It taints the node, detaches the volume,
// deletes the node's only pod, and makes kube-controller-manager reattach at once.
func (b *bench) script(ctx context.Context, pod *v1.Pod) error {
	node := pod.Spec.NodeName
	if err := b.awaitGivenUp(ctx, node); err != nil {
		return err
	}
	if err := b.taint(ctx, node, true, scriptHold); err != nil {
		return err
	}
	va := b.Attachment(pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName, node)
	if err := b.Client.StorageV1().VolumeAttachments().Delete(ctx, va.Name, metav1.DeleteOptions{}); err != nil {
		return fmt.Errorf("detaching the volume: %w", err)
	}
	if err := b.Await(ctx, "the volume is detached", func() bool { return b.AttachmentNamed(va.Name) == nil }); err != nil {
		return err
	}
	if err := b.forceDelete(ctx, pod); err != nil {
		return err
	}
	return b.taint(ctx, node, true, v1.TaintNodeOutOfService)
}

func (b *bench) awaitGivenUp(ctx context.Context, node string) error {
	return b.Await(ctx, node+" is given up", func() bool { return unreachable(b.Node(node)) })
}

func (b *bench) forceDelete(ctx context.Context, pod *v1.Pod) error {
	if err := b.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0)); err != nil {
		return fmt.Errorf("deleting pod %s: %w", pod.Name, err)
	}
	return nil
}

// taint adds taints to a node, or removes them. kube-controller-manager writes others
// meanwhile.
func (b *bench) taint(ctx context.Context, node string, on bool, keys ...string) error {
	return retry.RetryOnConflict(retry.DefaultRetry, func() error {
		nodes := b.Client.CoreV1().Nodes()
		n, err := nodes.Get(ctx, node, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("reading node %s: %w", node, err)
		}
		taints := slices.DeleteFunc(n.Spec.Taints, func(t v1.Taint) bool { return slices.Contains(keys, t.Key) })
		for _, key := range keys {
			if on {
				taints = append(taints, v1.Taint{Key: key, Effect: v1.TaintEffectNoSchedule})
			}
		}
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": n.ResourceVersion}, "spec": map[string]any{"taints": taints}})
		if err != nil {
			return err
		}
		_, err = nodes.Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{})
		return err
	})
}
