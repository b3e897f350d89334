package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// tolerationSeconds replaces Kubernetes' 300 s, after which a pod on a dead node becomes Terminating.
const tolerationSeconds int64 = 20

// twoPodsWorld introduces the default scene, and returns its cluster.
func twoPodsWorld() rig.Config {
	fmt.Printf(`Starting a real control plane, three virtual nodes and a simulated CSI driver.
Helm installs ha-sidecar as the driver's sidecar, with the detach fence.
One timer is shortened: the pods tolerate a dead node for %d s, not 300 s.
`, tolerationSeconds)
	return rig.Config{Nodes: 3, Replicas: 2, Values: append(rig.ReplicasAvoid(firstNode), "failover.mode=enforce", "failover.fence=detach")}
}

// playTwoPods powers a node off under two pods. One is left to Kubernetes, and ha-sidecar moves the other.
func playTwoPods(ctx context.Context, world *rig.Rig, _ bool, result *Result) (func(), error) {
	ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("the demonstration took longer than %v", bound))
	defer cancel()
	c := &workloads{world: world, volumes: map[string]*v1.PersistentVolume{}, took: map[string]float64{}}
	fmt.Println()
	old, err := c.startOnFirstNode(ctx, database)
	if err != nil {
		return nil, err
	}
	left, err := c.startOnFirstNode(ctx, plain)
	if err != nil {
		return nil, err
	}
	c.uids, result.Provisioned = []string{string(old.UID)}, c.took
	fmt.Printf("Each pod appends to a file. %s has opted out, and is left to Kubernetes.\n", left.Name)
	if err := c.printPods(ctx); err != nil {
		return nil, err
	}
	scene, err := c.measureFailover(ctx, "A node dies under two pods", offSteps, func(node string) error {
		fmt.Printf("\n%s loses power. Kubernetes takes about 50 s to notice.\n", node)
		return c.node(node).Agent.Inject(ctx, nodectl.PowerOff)
	})
	result.Scenes = append(result.Scenes, scene)
	if err != nil {
		return nil, err
	}
	fmt.Printf("ha-sidecar has cut %s off from the volume of %s, and moved the pod.\n", scene.From, old.Name)
	if err := world.Await(ctx, left.Name+" is Terminating", func() bool {
		now := world.Pod(rig.Namespace, left.Name)
		return now != nil && now.UID == left.UID && now.DeletionTimestamp != nil
	}); err != nil {
		return nil, err
	}
	if err := c.printPods(ctx); err != nil {
		return nil, err
	}
	fmt.Printf("\n%s stays down until %s returns or an administrator acts.\n", left.Name, scene.From)
	if err := c.printLastMove(ctx, old.Name); err != nil {
		return nil, err
	}
	lines, err := world.CheckVolume(database, c.uids...)
	if err != nil {
		return nil, fmt.Errorf("checking the file of %s: %w", old.Name, err)
	}
	result.Lines = len(lines)
	fmt.Printf("\nThe file of %s has %d lines, written on %s and then on %s.\n"+
		"No synced line is lost or doubled, and the two nodes never wrote at once.\n", old.Name, len(lines), scene.From, scene.To)
	return c.hints(ctx), nil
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
	template.Spec.Tolerations = []v1.Toleration{{
		Key: v1.TaintNodeUnreachable, Operator: v1.TolerationOpExists, Effect: v1.TaintEffectNoExecute, TolerationSeconds: new(tolerationSeconds),
	}}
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

// printLastMove waits until the plugin's status has the timeline of the pod's move, and prints that part.
func (c *workloads) printLastMove(ctx context.Context, pod string) error {
	const heading = "Last move:"
	var timeline string
	if err := c.world.Await(ctx, "status shows the move of "+pod, func() (found bool) {
		screen, err := c.world.Status(ctx, "--namespace="+rig.Namespace, "pod/"+pod)
		_, timeline, found = strings.Cut(screen.Text, heading)
		return err == nil && found
	}); err != nil {
		return err
	}
	timeline, _, _ = strings.Cut(timeline, "\n\n")
	fmt.Printf("\n$ kubectl ha-sidecar status pod/%s   # its timeline\n%s\n", pod, strings.TrimSpace(heading+timeline))
	return nil
}
