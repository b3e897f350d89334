package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/bench/large"
	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// withinLargeCluster calls do with a cluster of hollow nodes.
func withinLargeCluster(ctx context.Context, o options, do func(*testbed) error) error {
	fmt.Printf("\n%d hollow nodes, with %d pods and volumes\n", o.nodes, o.nodes*large.PodsPerNode)

	return world.Within(filepath.Join(o.out, "ordinary-logs", "large"), func(dir string) (err error) {
		began := time.Now()
		c, err := large.Start(ctx, large.Config{
			Dir: dir, Nodes: o.nodes, RenewEvery: rig.LeasePeriod, Drivers: []string{large.Driver},
			SidecarFlags: append([]string{"--leader-election-namespace=kube-system"}, sidecarFlags...),
		})
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.Stop()) }()
		fmt.Printf("  all nodes run after %.0f s\n", time.Since(began).Seconds())

		bed := &testbed{options: o, cluster: c.Cluster, dir: dir, nodes: o.nodes, socket: c.Path("driver.sock")}
		bed.checkUntouched = func(ctx context.Context) error { return checkNoneHeld(ctx, c) }
		if err := bed.prepare(ctx); err != nil {
			return err
		}
		return do(bed)
	})
}

// checkNoneHeld fails if a node is held now. A replica that falls behind the nodes' Leases must not take them for dead.
func checkNoneHeld(ctx context.Context, c *large.Cluster) error {
	nodes, err := c.Admin.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("listing the nodes: %w", err)
	}

	for _, node := range nodes.Items {
		if rig.HasTaint(&node, volume.HoldKey(large.Driver)) {
			return fmt.Errorf("the healthy node %s is held", node.Name)
		}
	}
	return nil
}
