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

// withinSmallCluster calls do with a cluster of virtual nodes. Each program has its own driver there, and a writing pod
// on every node.
func withinSmallCluster(ctx context.Context, o options, do func(*testbed) error) error {
	fmt.Printf("\n%d virtual nodes\n", smallNodes)

	return world.Within(filepath.Join(o.out, "ordinary-logs", "small"), func(dir string) (err error) {
		// The rig starts no replica. It installs the chart once for each driver, which creates the CSIDrivers.
		r, err := rig.Start(ctx, rig.Config{
			Dir: dir, Nodes: smallNodes, AuditLog: filepath.Join(dir, "audit.log"),
			TwoDrivers: true, Values: []string{"failover.fence=detach"}, Beside: []string{"failover.fence=detach"},
		})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, r.Stop()) }()

		bed := &testbed{options: o, cluster: r.Cluster, dir: dir, nodes: smallNodes, rig: r}
		bed.checkUntouched = func(context.Context) error { return checkOnlyTouched(r.Observer.Changes(), "") }
		if err := bed.addPrograms(ctx, r.DriverSocket(), r.SecondSocket()); err != nil {
			return err
		}

		// Volumes are attached only while the replicas run.
		if _, err := bed.runPhase(ctx, phase{name: "setup", during: (*trial).startWriters}); err != nil {
			return fmt.Errorf("starting the pods: %w", err)
		}
		return do(bed)
	})
}

// writerName returns the name of the StatefulSet, and of its claim, that a program has on a node.
func writerName(p program, node *rig.Node) string { return p.name + "-" + node.Name }

// startWriters runs a writing pod of each program on every node. A node without volumes could not be fenced by mistake.
func (t *trial) startWriters(ctx context.Context) error {
	r := t.bed.rig

	return world.Each(len(r.Nodes), func(i int) error {
		node := r.Nodes[i]
		_, errCurrent := r.NewVolume(ctx, writerName(t.bed.programs[0], node))
		_, errRelease := r.NewSecondVolume(ctx, writerName(t.bed.programs[1], node))
		if err := errors.Join(errCurrent, errRelease); err != nil {
			return err
		}

		for _, p := range t.bed.programs {
			if err := startWriter(ctx, r, writerName(p, node), node.Name); err != nil {
				return err
			}
		}
		return nil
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
		for _, driver := range []string{rig.Driver, rig.SecondDriver} {
			if rig.HasTaint(obj, volume.HoldKey(driver)) {
				return obj.Name, "the node was held for " + driver
			}
		}
	case *storagev1.VolumeAttachment:
		if volume.Fenced(obj) {
			return obj.Spec.NodeName, "a volume of " + obj.Spec.Attacher + " was fenced"
		}
	}
	return "", ""
}
