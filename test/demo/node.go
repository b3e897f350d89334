package main

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// plain is a database that ha-sidecar leaves to Kubernetes.
const plain = "plain"

// nodeWorld enables failover and otherwise uses the defaults. Two of four nodes will fail, which the
// default circuit breaker would block.
func nodeWorld() rig.Config {
	return rig.Config{Installed: true, Nodes: 4, Replicas: 2, Values: append(rig.ReplicasAvoid(firstNode, secondNode),
		"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%")}
}

// playNode fails the nodes of two databases at once. ha-sidecar manages only one of them. If Kubernetes gives
// that one's node up first, the move waits for the other, to which the pod could still be scheduled.
func playNode(fault nodectl.Fault) script {
	return func(ctx context.Context, world *rig.Rig, _ bool, result *Result) (func(), error) {
		ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("the demonstration took longer than %v", bound))
		defer cancel()
		c := &workloads{world: world, volumes: map[string]*v1.PersistentVolume{}, took: map[string]float64{}}
		for node, name := range map[string]string{firstNode: database, secondNode: plain} {
			if err := c.run(ctx, name, node); err != nil {
				return nil, err
			}
		}
		old, left := world.Pod(rig.Namespace, database+"-0"), world.Pod(rig.Namespace, plain+"-0")
		c.uids = []string{string(old.UID)}
		scene, err := c.failOver(ctx, "A node fails ("+string(fault)+"), with the defaults", offSteps, func(from string) error {
			fmt.Printf("\n%s and %s fail at once: %s.\n", from, left.Spec.NodeName, fault)
			if fault == nodectl.Partition {
				fmt.Println("They lose only the API server. Their kubelets still answer, so ha-sidecar gives them a further minute to reconnect.")
			}
			for _, name := range []string{from, left.Spec.NodeName} {
				if err := c.node(name).Agent.Inject(ctx, fault); err != nil {
					return err
				}
			}
			return nil
		})
		result.Scenes = append(result.Scenes, scene)
		if err != nil {
			return nil, err
		}
		if fault == nodectl.Partition {
			if err := c.awaitRefusals(ctx, c.node(scene.From), string(old.UID)); err != nil {
				return nil, err
			}
			fmt.Printf("\nThe old process on %s still runs and tries to write. It is refused each time.\n", scene.From)
		}
		now := world.Pod(rig.Namespace, left.Name)
		if now == nil || now.UID != left.UID {
			return nil, fmt.Errorf("pod %s, which is left to Kubernetes, was replaced", left.Name)
		}
		fmt.Printf("\nBeside it, Kubernetes alone: after %.0f s %s still belongs to %s, and no other pod takes its place.\n",
			time.Since(scene.Fault).Seconds(), left.Name, left.Spec.NodeName)
		lines, err := c.checkFile()
		if err != nil {
			return nil, err
		}
		result.Lines = len(lines)
		fmt.Printf("The database's file: %d lines. No line that was synced is lost, none is doubled, no two pods wrote at once.\n", len(lines))
		return c.hints(ctx, c.lostPathHint()), nil
	}
}

// run starts a database on a node.
func (c *workloads) run(ctx context.Context, name, node string) error {
	if err := c.provision(ctx, name); err != nil {
		return err
	}
	template, err := rig.WriterPod(name, node)
	if err != nil {
		return err
	}
	if name == plain {
		template.Annotations[volume.ScopeKey] = "disabled"
	}
	pod, err := c.world.RunStatefulSet(ctx, name, template)
	if err == nil {
		fmt.Printf("  %s runs on %s\n", pod.Name, pod.Spec.NodeName)
	}
	return err
}
