//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/nodemonitor"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Neither the driver nor Kubernetes reports the health of volumes here: the node monitors do.
func TestNodeMonitor(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 1, Health: "none", FeatureGates: "CSIVolumeHealth=false",
		Values:      enforceValues("nodeMonitor.enabled=true", "nodeMonitor.interval=2s", "nodeMonitor.timeout=6s"),
		SidecarArgs: quickArgs,
	})
	for name, test := range map[string]func(context.Context, *testing.T, *world){
		"a fenced volume is released once it is unmounted":        fencedVolumeIsUnmounted,
		"a broken mount is replaced on the only node":             brokenMountIsReplaced,
		"monitor, kubelet and driver restart while a probe hangs": restartsWhileAProbeHangs,
		"a node reports about itself alone":                       nodeReportsAboutItself,
	} {
		t.Run(name, func(t *testing.T) {
			ctx := rig.Context(t, 2*testTimeout)
			test(ctx, t, w)
		})
	}
}

// The pod does not stop in time, so its volume is fenced. The hold is released without a reboot or an
// annotation once the monitor reports the volume unmounted.
func fencedVolumeIsUnmounted(ctx context.Context, t *testing.T, w *world) {
	db := w.startDatabase(ctx, t, "unmounted", "node-1")
	n := w.NodeNamed("node-1")
	mounted := inject(ctx, t, n.Driver, simctl.Fault{Method: "NodeUnpublishVolume", Volume: db.id(), Code: codes.Internal})
	db.breakPath(ctx)
	db.awaitMoved(ctx)
	db.repairPaths(ctx)
	db.await(ctx, "the node is held for a fenced volume", func() bool { return db.fencedOn(n.Name) })
	rig.Must(t, n.Driver.Clear(ctx, mounted))
	db.awaitHoldReleased(ctx, n.Name)
}

// The driver's node service dies, which breaks its FUSE mount. The pod fits on no other node, so it is
// evicted and returns once the volume is unmounted.
func brokenMountIsReplaced(ctx context.Context, t *testing.T, w *world) {
	db := w.startDatabase(ctx, t, "remounted", "node-1", pinTo("node-1"))
	n := w.NodeNamed("node-1")
	n.KillDriver()
	db.awaitEvent(ctx, "FailoverEvicted", "")
	rig.Must(t, n.RestartDriver(ctx))
	db.awaitReplaced(ctx)
	db.awaitHoldReleased(ctx, n.Name)
}

// A mount hangs in the kernel, as with NFS. Failover is paused on the node, so that the pod stays.
func restartsWhileAProbeHangs(ctx context.Context, t *testing.T, w *world) {
	db, n := w.startDatabase(ctx, t, "hanging", "node-3"), w.NodeNamed("node-3")
	pause := func(reason string) {
		patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%s}}}`, volume.AnnotationPaused, reason)
		_, err := w.Client.CoreV1().Nodes().Patch(ctx, n.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		rig.Must(t, err)
	}
	pause(`"test"`)
	defer n.ThawDriver() // if the test fails
	db.awaitReport(ctx, n, nodemonitor.ReasonNotResponding, n.FreezeDriver)
	db.awaitReport(ctx, n, nodemonitor.ReasonNotResponding, func() error {
		n.KillAgent()
		return errors.Join(n.Monitor.Stop(testTimeout), n.StartMonitor(ctx), n.StartAgent(ctx))
	})
	db.awaitReport(ctx, n, "", n.ThawDriver)
	db.wantUntouched(ctx)

	// The driver is replaced by a version with health calls. Its mounts do not survive that.
	db.awaitReport(ctx, n, nodemonitor.ReasonNotResponding, n.FreezeDriver)
	db.awaitReport(ctx, n, nodemonitor.ReasonMountBroken, func() error { n.KillDriver(); return nil })
	db.awaitEvent(ctx, "FailoverRefused", "paused")
	pause("null")
	db.awaitEvent(ctx, "FailoverEvicted", "")
	rig.Must(t, n.RestartDriver(ctx, "--health=v1.13"))
	db.awaitReplaced(ctx)
	db.awaitHoldReleased(ctx, n.Name)

	db = w.startDatabase(ctx, t, "upgraded", n.Name)
	db.awaitReport(ctx, n, "OnePathLeft", func() error {
		return w.Driver.SetHealth(ctx, db.id(), n.Name, simctl.Condition{Kind: state.Degraded, Reason: "OnePathLeft"})
	})
	db.awaitReport(ctx, n, "", func() error { return w.Driver.SetHealth(ctx, db.id(), n.Name) })
}

// awaitReport calls change and waits until the monitor reports the volume with the reason. An empty
// reason means healthy.
func (db *database) awaitReport(ctx context.Context, n *rig.Node, reason string, change func() error) {
	db.t.Helper()
	began := time.Now()
	rig.Must(db.t, change())
	db.await(ctx, fmt.Sprintf("the node monitor reports %q", reason), func() bool {
		report, err := n.Report(ctx)
		return err == nil && report.Time.After(began) && slices.ContainsFunc(report.Volumes, func(r volume.VolumeReport) bool {
			return slices.Contains(r.Handles, volume.Handle(db.id())) && ptr.Deref(r.Condition, volume.Condition{}).Reason == reason
		})
	})
}

func nodeReportsAboutItself(ctx context.Context, t *testing.T, w *world) {
	path, err := w.Cluster.ServiceAccountKubeconfigOn(ctx, "node-1", rig.SidecarNamespace, w.MonitorAccount())
	rig.Must(t, err)
	cfg, err := clientcmd.BuildConfigFromFlags("", path)
	rig.Must(t, err)
	client, err := kubernetes.NewForConfig(cfg)
	rig.Must(t, err)
	w.MustAwait(ctx, t, "the API server has loaded the policy", func() bool {
		const patch = `{"metadata":{"labels":{"probe":"x"}}}`
		_, err := client.StorageV1().CSINodes().Patch(ctx, "node-1", types.MergePatchType, []byte(patch), metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil && strings.Contains(err.Error(), "may only change the annotation")
	})
	key := volume.NodeReportKey(rig.Driver)
	for _, tc := range []struct{ node, patch, refusal string }{
		{"node-2", `{"metadata":{"annotations":{"` + key + `":"{}"}}}`, "only report about its own node, which is node-1"},
		{"node-1", `{"metadata":{"annotations":{"other":"x"}}}`, "may only change the annotation " + key},
		{"node-1", `{"metadata":{"labels":{"other":"x"}}}`, "may only change the annotation " + key},
		{"node-1", `{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"Node","name":"a","uid":"a"}]}}`, "may only change the annotation " + key},
		{"node-1", `{"spec":{"drivers":null}}`, "may only change the annotation " + key},
		{"node-1", `{"metadata":{"annotations":{"` + key + `":"{}"}}}`, ""},
	} {
		_, err := client.StorageV1().CSINodes().Patch(ctx, tc.node, types.MergePatchType, []byte(tc.patch), metav1.PatchOptions{})
		switch {
		case tc.refusal == "" && err != nil:
			t.Errorf("%s on %s: %v", tc.patch, tc.node, err)
		case tc.refusal != "" && (!apierrors.IsInvalid(err) && !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), tc.refusal)):
			t.Errorf("%s on %s: %v, want it refused: %s", tc.patch, tc.node, err, tc.refusal)
		}
	}
}
