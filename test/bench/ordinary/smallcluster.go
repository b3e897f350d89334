package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// smallNodes is the size of the small cluster.
const smallNodes = 3

// withinSmallCluster calls do with a cluster of virtual nodes, which has a writing pod on every node.
func withinSmallCluster(ctx context.Context, o options, do func(*testbed) error) error {
	fmt.Printf("\n%d virtual nodes\n", smallNodes)

	return world.Within(filepath.Join(o.out, "ordinary-logs", "small"), func(dir string) (err error) {
		// The rig starts no replica. It installs the chart, which creates the CSIDriver.
		r, err := rig.Start(ctx, rig.Config{
			Dir: dir, Nodes: smallNodes, AuditLog: filepath.Join(dir, "audit.log"),
			Values: []string{"failover.fence=detach"},
		})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.Stop()) }()

		bed := &testbed{options: o, cluster: r.Cluster, dir: dir, nodes: smallNodes, rig: r, socket: r.DriverSocket()}
		bed.checkUntouched = func(context.Context) error { return checkOnlyTouched(r.Observer.Changes(), "") }
		if err := bed.prepare(ctx); err != nil {
			return err
		}

		// Volumes are attached only while the replicas run.
		if _, err := bed.runPhase(ctx, phase{name: "setup", during: (*trial).startWriters}); err != nil {
			return fmt.Errorf("starting the pods: %w", err)
		}
		return do(bed)
	})
}

// writerName returns the name of the StatefulSet, and of its claim, on a node.
func writerName(node *rig.Node) string { return "db-" + node.Name }

// startWriters runs a writing pod on every node. A node without volumes could not be fenced by mistake.
func (t *trial) startWriters(ctx context.Context) error {
	r := t.bed.rig

	return world.Each(len(r.Nodes), func(i int) error {
		node := r.Nodes[i]
		if _, err := r.NewVolume(ctx, writerName(node)); err != nil {
			return err
		}
		return startWriter(ctx, r, writerName(node), node.Name)
	})
}

// startWriter runs a StatefulSet on the claim of the same name, and returns once its pod writes on the node.
func startWriter(ctx context.Context, r *rig.Rig, name, node string) error {
	template, err := rig.WriterPod(name, node)
	if err != nil {
		return err
	}

	pod, err := r.RunStatefulSet(ctx, name, template)
	if err != nil {
		return err
	}
	if pod.Spec.NodeName != node {
		return fmt.Errorf("pod %s runs on %s, and not on %s", pod.Name, pod.Spec.NodeName, node)
	}

	_, err = r.AwaitFirstWrite(ctx, name, pod)
	return err
}

// checkOnlyTouched fails if any node but the dead one was ever held, had a volume fenced or lost a pod. dead is empty
// while all nodes run.
func checkOnlyTouched(changes []rig.Change, dead string) error {
	for _, change := range changes {
		if node, what := touched(change); node != "" && node != dead {
			return fmt.Errorf("at %s, on the healthy node %s: %s", change.At.Format("15:04:05.000"), node, what)
		}
	}
	return nil
}

// touched returns the node and a description if the change is a step of a failover. Otherwise the node is empty.
func touched(change rig.Change) (node, what string) {
	if pod, ok := change.Old.(*v1.Pod); ok && change.New == nil {
		return pod.Spec.NodeName, "pod " + pod.Name + " was deleted"
	}

	switch obj := change.New.(type) {
	case *v1.Pod:
		if obj.DeletionTimestamp != nil {
			return obj.Spec.NodeName, "pod " + obj.Name + " was deleted"
		}
	case *v1.Node:
		if rig.HasTaint(obj, volume.HoldKey(rig.Driver)) {
			return obj.Name, "the node was held"
		}
	case *storagev1.VolumeAttachment:
		if volume.Fenced(obj) {
			return obj.Spec.NodeName, "a volume was fenced"
		}
	}
	return "", ""
}
