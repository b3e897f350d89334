package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// realBound is how long the scenes on real nodes may take.
const realBound = 20 * time.Minute

func realWorld() rig.Config {
	fmt.Print(`PostgreSQL runs as a StatefulSet on ext4, on three nodes with a real kubelet and containerd. Helm installs the
driver, ha-sidecar and the node monitors. A client on the database's own node commits 50 numbered rows a second.
The database's node loses its path to the storage, the next node its power, and the third its network.
ha-sidecar runs with failover.mode=enforce and failover.fence=detach. It holds a node that lost its path for
20 s instead of 10 minutes. All other timers have their defaults, also those of Kubernetes.

`)
	return rig.Config{
		Real: true, Nodes: 3, Replicas: 2, Images: []string{postgres.Image}, Values: []string{"failover.mode=enforce"},
		SidecarArgs: []string{"--suspect-for=20s"}, FeatureGates: "CSIVolumeHealth=false",
	}
}

// playReal fails the database over three times, and checks its commits.
func playReal(ctx context.Context, world *rig.Rig, _ bool, result *Result) (hints func(), err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, realBound, fmt.Errorf("the demonstration took longer than %v", realBound))
	defer cancel()
	db, err := postgres.Start(ctx, world, database, "")
	if err != nil {
		return nil, err
	}
	defer db.Stop()
	if err := showStatus(ctx, world); err != nil {
		return nil, err
	}
	return showFaults(ctx, world, db, result, sidecarSteps, postgres.LostPath, postgres.PowerOff, postgres.Partition)
}

// fenceSteps returns the steps of a failover until the old pod is gone.
type fenceSteps func(postgres.Failover) []milestone

func sidecarSteps(f postgres.Failover) []milestone {
	if f.Fault == postgres.LostPath {
		return evictedSteps(f.Old)
	}
	return offSteps(f.Old)
}

func showFaults(ctx context.Context, world *rig.Rig, db *postgres.Database, result *Result, steps fenceSteps, faults ...postgres.Fault) (hints func(), err error) {
	for _, fault := range faults {
		scene, err := showFailover(ctx, world, db, fault, steps)
		if scene != nil {
			result.Scenes = append(result.Scenes, scene)
		}
		if err != nil {
			return nil, err
		}
	}
	if result.Commits, err = db.Verify(ctx); err != nil {
		return nil, fmt.Errorf("checking the database: %w", err)
	}
	fmt.Printf("\nThe database has all %d commits that it acknowledged. No two pods wrote at once, and pg_amcheck finds no damage.\n", result.Commits)
	return func() { printRealHints(world, db) }, nil
}

// showStatus prints what the plugin says before anything has failed.
func showStatus(ctx context.Context, world *rig.Rig) error {
	if _, err := world.AwaitStatus(ctx, "that the database would move, behind an untested fence", func(s status.Status) bool {
		return s.Protection.LostPath.Protected == 1 && s.Protection.DeadNode.Blocked[status.FenceUnproven] == 1
	}); err != nil {
		return err
	}
	screen, err := world.Status(ctx)
	fmt.Printf("\n$ kubectl ha-sidecar status\n%s", screen.Text)
	return err
}

func showFailover(ctx context.Context, world *rig.Rig, db *postgres.Database, fault postgres.Fault, steps fenceSteps) (*Scene, error) {
	if err := db.AwaitCommits(ctx, 250); err != nil {
		return nil, err
	}
	from := db.Pod().Spec.NodeName
	name := fmt.Sprintf("A %s", fault)
	if leader := world.LeaderPod(ctx); leader != nil && leader.Spec.NodeName == from && fault != postgres.LostPath {
		name += " that also takes ha-sidecar's leader"
	}
	fmt.Printf("\n%s has a %s.\n", from, fault)
	f, err := db.Fail(ctx, fault)
	if err != nil {
		return nil, err
	}
	scene := &Scene{Name: name, From: from, To: f.New.Spec.NodeName, Fault: f.Began}
	scene.addStep(fmt.Sprintf("last commit on %s, number %d", scene.From, f.Last.Number), f.Last.Acknowledged)
	scene.addStep(fmt.Sprintf("first commit on %s, number %d", scene.To, f.First.Number), f.First.Acknowledged)
	// The kubelet may report the pod as running only after its first commit.
	if _, err := world.AwaitRunning(ctx, f.Old.Name, string(f.Old.UID)); err != nil {
		return scene, err
	}
	if err := scene.addMilestones(ctx, world, append(steps(f), movedSteps(f.Old, f.New, db.Volume.Name)...)); err != nil {
		return scene, err
	}
	scene.print()
	begun := time.Now()
	if err := db.Repair(ctx, f); err != nil {
		return scene, err
	}
	fmt.Printf("\n%s is repaired.\n", from)
	if err := db.AwaitRelease(ctx, f); err != nil {
		return scene, err
	}
	fmt.Printf("  %8.3f s  the hold is released, and the chart's pods are ready\n", time.Since(begun).Seconds())
	return scene, nil
}

func printRealHints(world *rig.Rig, db *postgres.Database) {
	pod := db.Pod()
	fmt.Printf(`
The cluster stays up. Look at it, from here and as root, with
  export KUBECONFIG=%[1]s
  bin/kubectl-ha_sidecar status
  bin/kubectl-ha_sidecar status pod/%[7]s
  bin/localcluster kubectl get pods -A -o wide
  bin/localcluster kubectl get volumeattachments,events
  bin/localcluster kubectl logs -n %[2]s -l app.kubernetes.io/name=ha-sidecar -c ha-sidecar
  bin/localcluster node exec %[3]s --dir=%[4]s -- sh -c '/usr/lib/postgresql/*/bin/psql -h %[5]s -U app postgres -c "select count(*) from commits"'
Move the database once more, and bring its node back:
  bin/localcluster node partition %[3]s --dir=%[4]s
  bin/localcluster node reconnect %[3]s --dir=%[4]s
bin/localcluster node --help lists the other faults.
Ctrl-C, or kill -INT %[6]d, ends everything and writes the results.
`, world.Cluster.Kubeconfig(), rig.SidecarNamespace, pod.Spec.NodeName, world.Cluster.Dir(), pod.Status.PodIP, os.Getpid(), pod.Name)
}
