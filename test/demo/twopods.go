package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// silence is the scene's failover.nodeFailure.
const silence = "5s"

// twoPodsWorld introduces the default scene, and returns its cluster.
func twoPodsWorld(canMount bool) rig.Config {
	cfg := rig.Config{
		Nodes: 3, Replicas: 2, Health: "none",
		Values: append(rig.ReplicasAvoid(firstNode), "failover.mode=enforce", "failover.fence=detach", "failover.nodeFailure="+silence),
	}

	fmt.Println("Starting a real control plane, three virtual nodes and a simulated CSI driver.")
	fmt.Printf("ha-sidecar runs as the driver's sidecar, with the detach fence and nodeFailure=%s.\n", silence)
	if canMount {
		cfg.Installed = true
		cfg.Untested = true
		fmt.Println("Helm installs both as pods, and the driver mounts its volumes.")
	} else {
		cfg.NodeDriverArgs = []string{"--sockets"}
		// As in an installed chart, the driver would let two nodes write. It must not hide a mistake of the fence.
		cfg.DriverArgs = []string{"--lax"}
		// No kubelet restarts a replica that has lost its Lease while the machine was busy.
		cfg.Values = append(cfg.Values, "leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=45s")
		fmt.Println("Without root and /dev/fuse, both are processes, not pods, and volumes are sockets, not mounts.")
		cfg = withoutFenceTests(cfg, "The test of the fence cannot run here")
	}
	return cfg
}

// playTwoPods cuts a node off under two pods, which go on writing. One is left to Kubernetes. ha-sidecar moves the
// other, so only the fence keeps its old process and its successor from writing at once.
func playTwoPods(ctx context.Context, world *rig.Rig, _ bool, result *Result) (func(), error) {
	ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("the demonstration took longer than %v", bound))
	defer cancel()

	fmt.Println()
	c := &workloads{world: world, volumes: map[string]*v1.PersistentVolume{}, took: map[string]float64{}}
	old, err := c.startOnFirstNode(ctx, database)
	if err != nil {
		return nil, err
	}
	left, err := c.startOnFirstNode(ctx, plain)
	if err != nil {
		return nil, err
	}
	c.uids = []string{string(old.UID)}
	result.Provisioned = c.took
	if world.RequiresProof() {
		if err := c.testFence(ctx); err != nil {
			return nil, err
		}
	}

	fmt.Printf("\nEach pod appends to a file. %s has opted out, and is left to Kubernetes.\n", left.Name)
	if err := c.printPods(ctx); err != nil {
		return nil, err
	}

	scene, err := c.measureFailover(ctx, "A node is cut off under two pods", cutOffSteps, func(node string) error {
		fmt.Printf("\n%s is cut off from the cluster. Its pods still reach the storage, and go on writing.\n", node)
		return cutOff(ctx, c.node(node))
	})
	result.Scenes = append(result.Scenes, scene)
	if err != nil {
		return nil, err
	}
	fmt.Printf("ha-sidecar has had the storage detach the volume of %s, and only then moved the pod.\n", old.Name)
	if err := c.printOutcome(ctx); err != nil {
		return nil, err
	}

	if err := c.awaitRefusals(ctx, c.node(scene.From), string(old.UID)); err != nil {
		return nil, err
	}
	if err := c.printRefusal(old); err != nil {
		return nil, err
	}
	if result.Lines, err = c.printHandover(old.Name); err != nil {
		return nil, err
	}

	if err := c.printPods(ctx); err != nil {
		return nil, err
	}
	fmt.Printf("Kubernetes keeps %s on %s, until that node returns or an administrator acts.\n", left.Name, scene.From)
	return c.hints(ctx, c.reconnectHint(scene.From)), nil
}

// cutOff makes a node look as if its network to the cluster were gone.
func cutOff(ctx context.Context, node *rig.Node) error {
	if err := node.Agent.Inject(ctx, nodectl.SilentPort); err != nil {
		return err
	}
	return node.Agent.Inject(ctx, nodectl.Partition)
}

// startOnFirstNode creates a claim and a StatefulSet of that name, and waits until its pod writes.
func (c *workloads) startOnFirstNode(ctx context.Context, name string) (*v1.Pod, error) {
	begun := time.Now()
	pv, err := c.world.Provision(ctx, name)
	if err != nil {
		return nil, err
	}
	c.volumes[name], c.took[name] = pv, time.Since(begun).Seconds()
	template, err := rig.WriterPod(name, firstNode)
	if err != nil {
		return nil, err
	}
	if name == plain {
		template.Annotations[volume.ScopeKey] = "disabled"
	}
	pod, err := c.world.RunStatefulSet(ctx, name, template)
	if err != nil {
		return nil, err
	}
	if pod.Spec.NodeName != firstNode {
		return nil, fmt.Errorf("pod %s runs on %s, not on %s", pod.Name, pod.Spec.NodeName, firstNode)
	}
	fmt.Printf("ha-sidecar has provisioned the claim %q, and attached it to %s.\n", name, firstNode)
	_, err = c.world.AwaitFirstWrite(ctx, name, pod)
	return pod, err
}

// printPods prints three columns of kubectl's table of pods.
func (c *workloads) printPods(ctx context.Context) error {
	out, err := c.world.Cluster.Command(ctx, "kubectl", "get", "pods", "--namespace="+rig.Namespace, "--output=wide").Output()
	if err != nil {
		return fmt.Errorf("running kubectl get pods: %w", err)
	}
	const name, status, node = 0, 2, 6
	fmt.Println("\n$ kubectl get pods -o wide   # three of its columns")
	for line := range strings.Lines(string(out)) {
		if columns := strings.Fields(line); len(columns) > node {
			fmt.Printf("%-10s%-14s%s\n", columns[name], columns[status], columns[node])
		}
	}
	return nil
}
