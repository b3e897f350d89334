package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	// foreignSet has a volume of a driver without ha-sidecar. Its pod is the one that is Terminating.
	foreignSet = "foreign"
	// heartbeatEvery is how often a node renews its Lease. Kubernetes counts from the last heartbeat, so the
	// runs are spread over this period.
	heartbeatEvery = 10 * time.Second
)

// mixedPhase measures from the power-off of a node that has more than one database to the first write
// elsewhere. Failover is on, and all else has its defaults.
func mixedPhase(runs int) phase {
	return phase{
		name: "mixed",
		title: fmt.Sprintf("A node with the leader, two drivers' volumes and a Terminating pod is powered off %d times, "+
			"each time after a rolling update of ha-sidecar, with the defaults of Kubernetes", runs),
		bound: time.Duration(runs+2) * 4 * time.Minute,
		config: rig.Config{
			Nodes: 1 + spareNodes, Replicas: 2, TwoDrivers: true, Values: []string{"failover.mode=enforce", "failover.fence=detach"},
			ClusterArgs: defaultLimits.args(),
		},
		measure: func(ctx context.Context, world *rig.Rig) (moved, _ []observation, err error) {
			attacher, err := startForeignSet(ctx, world)
			if err != nil {
				return nil, nil, err
			}
			b, err := newBench(ctx, world, 1, 100*time.Millisecond, func(_ int, t *v1.PodTemplateSpec) { keepOn(t, world.Nodes) })
			if err != nil {
				return nil, nil, err
			}
			for i := range runs {
				s, err := b.loseMixedNode(ctx, attacher, heartbeatEvery+heartbeatEvery*time.Duration(i)/time.Duration(runs))
				if err != nil {
					return nil, nil, fmt.Errorf("failover %d: %w", i+1, err)
				}
				fmt.Printf("  %d: writes on %s after %.1f s\n", i+1, s.to, s.wrote.Sub(s.begun).Seconds())
				moved = append(moved, s)
			}
			return moved, nil, complete(world.Observer.Changes(), moved, true)
		},
		rows: append(slices.Clone(offRows), row{what: "  of which off -> signal", of: func(s Sample) time.Duration { return s.Signal.Sub(s.Off) }}),
		bars: writesWithin("mixed", time.Minute),
	}
}

// startForeignSet starts foreignSet on the first node, and returns the external-attacher of its driver.
func startForeignSet(ctx context.Context, world *rig.Rig) (*rig.Sidecar, error) {
	attacher, err := world.StartOther(ctx, "csi-attacher", "/metrics", "--csi-address="+world.SecondSocket(), "--kubeconfig="+world.Cluster.Kubeconfig())
	if err != nil {
		return nil, err
	}
	if _, err := world.NewSecondVolume(ctx, foreignSet); err != nil {
		return nil, err
	}
	template, err := rig.WriterPod(foreignSet, "")
	if err != nil {
		return nil, err
	}
	keepOn(&template, world.Nodes[:1])
	template.Spec.Containers[0].Command = append(template.Spec.Containers[0].Command, "--interval=1s")
	return attacher, world.CreateStatefulSet(ctx, foreignSet, template)
}

// loseMixedNode fails the first node a pause after the rolling update, and returns when the database is back there.
func (b *bench) loseMixedNode(ctx context.Context, attacher *rig.Sidecar, pause time.Duration) (s observation, err error) {
	node, set := b.Nodes[0], b.sets[0]
	foreign, err := b.AwaitRunning(ctx, podOf(foreignSet), "")
	if err != nil {
		return s, err
	}
	if on := b.pod(set).Spec.NodeName; on != node.Name {
		return s, fmt.Errorf("the database runs on %s and not on %s", on, node.Name)
	}
	if err := b.rollReplicas(ctx, attacher); err != nil {
		return s, err
	}
	if err := sleepUntil(ctx, time.Now().Add(pause)); err != nil {
		return s, err
	}
	if err := node.Agent.Inject(ctx, nodectl.HangKill); err != nil {
		return s, err
	}
	if err := b.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, foreign.Name, metav1.DeleteOptions{}); err != nil {
		return s, fmt.Errorf("deleting pod %s: %w", foreign.Name, err)
	}
	if s, err = b.loseForGood(ctx, set, true); err != nil {
		return s, err
	}
	if err := b.Await(ctx, "pods may run on "+node.Name+" again", func() bool { return len(b.Node(node.Name).Spec.Taints) == 0 }); err != nil {
		return s, err
	}
	away := b.pod(set)
	if err := b.evict(ctx, away); err != nil {
		return s, err
	}
	_, err = b.AwaitRunning(ctx, away.Name, string(away.UID))
	return s, err
}

// rollReplicas replaces the replicas of ha-sidecar one by one, as a Deployment does, and waits until one leads.
func (b *bench) rollReplicas(ctx context.Context, attacher *rig.Sidecar) error {
	for _, old := range slices.Clone(b.Sidecars) {
		if old == attacher || old.Exited() {
			continue
		}
		if _, err := b.StartSidecar(ctx); err != nil {
			return err
		}
		if err := old.Stop(); err != nil {
			return err
		}
	}
	return b.Await(ctx, "a replica leads", func() bool { return b.Leader() != nil })
}
