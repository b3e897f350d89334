//go:build integration && real

package conformance

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/results"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	focus = flag.String("focus", "", "regular expression for the names of the specs to run; empty runs all")
	procs = flag.Int("procs", 16, "number of specs that run at once")
	out   = flag.String("out", "", "directory to save the results in")
)

const (
	suiteBound   = 2 * time.Hour
	cleanupBound = 5 * time.Minute
)

func TestExternalStorageSuite(t *testing.T) {
	selected, err := regexp.Compile(*focus)
	if err != nil {
		t.Fatalf("FOCUS must be a regular expression: %v", err)
	}
	ctx, dir := rig.Context(t, suiteBound+4*cleanupBound), rig.TempDir(t)
	files := filepath.Join(dir, "results")
	rig.Must(t, os.Mkdir(files, 0o755))
	rig.Must(t, os.WriteFile(filepath.Join(files, "undefined.txt"), undefinedSpecs(ctx, t), 0o600))
	world := rig.StartTest(ctx, t, rig.Config{
		Real: true, Dir: dir, Nodes: 3, Replicas: 2, Images: []string{"e2e", "e2e-gnu"}, AuditLog: filepath.Join(dir, "audit.log"),
		Values: []string{
			"sidecar.controllers={*,resizer,snapshotter}",
			"failover.mode=enforce", "nodeMonitor.enabled=true", "provisioner.capacity=true", "driver.storageCapacity=true",
		},
		DriverArgs: []string{"--topology", fmt.Sprint("--capacity=", int64(1)<<40)},
		// Some specs need a second zone, and others two nodes in one zone.
		NodeDriverArgs: []string{"--zones=node-1=a,node-2=a,node-3=b"},
	})
	_, err = world.StartSnapshotController(ctx)
	rig.Must(t, err)
	if out, err := world.Cluster.Command(ctx, "kubectl", "apply", "--filename=testdata/polled.yaml").CombinedOutput(); err != nil {
		t.Fatalf("creating the snapshot classes: %v: %s", err, out)
	}

	result := summarize(runSuite(ctx, t, world, files), selected)
	rig.Check(t, result.check())
	checkNothingLeft(ctx, t, world)
	checkRequests(t, world)
	ledger, err := world.Driver.Ledger(ctx)
	rig.Must(t, err)
	rig.Check(t, rig.CheckExclusive(ledger))

	text := result.String()
	if t.Failed() {
		text += "FAILED: the output of the test has the reasons\n"
	} else {
		text += "ha-sidecar moved no pod, held no node, was denied no request and left no volume or snapshot behind\n"
	}
	fmt.Print("\n", text)
	rig.Must(t, os.WriteFile(filepath.Join(files, "summary.txt"), []byte(text), 0o600))
	if *out != "" {
		rig.Must(t, results.Copy(*out, os.DirFS(files)))
		t.Logf("the results are in %s", *out)
	}
}

// checkNothingLeft waits, because the suite does not wait for the namespaces that it deletes.
func checkNothingLeft(ctx context.Context, t *testing.T, world *rig.Rig) {
	t.Helper()
	bounded, cancel := context.WithTimeout(ctx, cleanupBound)
	defer cancel()
	var left []string
	if err := world.Await(bounded, "all volumes and snapshots are deleted", func() bool {
		left = leftovers(ctx, t, world)
		return len(left) == 0
	}); err != nil {
		t.Errorf("%v: %q", err, left)
	}
}

func leftovers(ctx context.Context, t *testing.T, world *rig.Rig) (left []string) {
	t.Helper()
	volumes, err := world.DriverVolumes(ctx)
	rig.Must(t, err)
	for name := range volumes {
		left = append(left, "the driver's volume "+name)
	}
	snapshots, err := world.Driver.Snapshots(ctx)
	rig.Must(t, err)
	for _, snapshot := range snapshots {
		left = append(left, "the driver's snapshot "+snapshot.Name)
	}
	pvs, err := world.Client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	rig.Must(t, err)
	for _, pv := range pvs.Items {
		left = append(left, "PersistentVolume "+pv.Name)
	}
	attachments, err := world.Client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	rig.Must(t, err)
	for _, attachment := range attachments.Items {
		left = append(left, "VolumeAttachment "+attachment.Name)
	}
	return left
}

// checkRequests fails if ha-sidecar was denied a request, or began a failover: no volume fails in the suite.
func checkRequests(t *testing.T, world *rig.Rig) {
	t.Helper()
	_, err := world.CheckInstalledAudit()
	rig.Check(t, err)
	requests, err := world.Requests()
	rig.Must(t, err)
	for _, q := range requests {
		// A hold is a write to a Node, and a move evicts or deletes a pod.
		if q.IsWrite() && slices.Contains([]string{"pods", "nodes"}, q.Resource) {
			t.Errorf("ha-sidecar moved a pod or held a node: %s %s at %s", q.Verb, q.URI, q.Begun.Format(time.TimeOnly))
		}
	}
}
