//go:build integration

package e2e

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// clusterWorld starts `ha-sidecar cluster` beside external-attacher. Neither of the two drivers has a fence, and only
// the node monitors report health. At the end it checks that no volume was ever mounted on two nodes.
func clusterWorld(t *testing.T, changes ...func(*rig.Config)) *world {
	t.Helper()
	w := nodesWorld(t, func(cfg *rig.Config) {
		cfg.ClusterMode, cfg.TwoDrivers, cfg.Replicas = true, true, 1
		cfg.Health, cfg.FeatureGates = "none", "CSIVolumeHealth=false"
		cfg.Values = slices.Concat([]string{"failover.mode=enforce", "failover.maxFailingNodes=100%", "nodeMonitor.interval=2s"}, quickValues, longLeases)
		cfg.SidecarArgs = []string{"--lease-grace=3s", "--suspect-for=" + suspectFor.String()}
		cfg.NodeArgs = []string{"--lease-duration=16s"} // as with the defaults, a Lease is overdue once its node is Unknown
		for _, change := range changes {
			change(cfg)
		}
	})
	rig.Cleanup(t, testTimeout, func(ctx context.Context) { rig.Check(t, w.CheckLedgers(ctx)) })
	return w
}

// startOnDisk starts a database on a volume of the driver with attachments.
func (w *world) startOnDisk(ctx context.Context, t *testing.T, name, node string, changes ...func(*v1.PodTemplateSpec)) *database {
	t.Helper()
	pv, err := w.NewVolume(ctx, name)
	rig.Must(t, err)
	return w.startOn(ctx, t, pv, node, changes...)
}

// startOnShare starts a database on a volume of the driver without attachments.
func (w *world) startOnShare(ctx context.Context, t *testing.T, name, node string) *database {
	t.Helper()
	pv, err := w.NewExport(ctx, name)
	rig.Must(t, err)
	return w.startOn(ctx, t, pv, node)
}

// startOn starts a database on a bound volume, and deletes its StatefulSet when the test ends.
func (w *world) startOn(ctx context.Context, t *testing.T, pv *v1.PersistentVolume, node string, changes ...func(*v1.PodTemplateSpec)) *database {
	t.Helper()
	db := &database{world: w, t: t, name: pv.Spec.ClaimRef.Name, pv: pv}
	db.start(ctx, node, append(changes, func(p *v1.PodTemplateSpec) {
		p.Spec.Containers[0].Command = append(p.Spec.Containers[0].Command, "--interval=100ms")
	})...)
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		rig.Check(t, w.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, db.name, metav1.DeleteOptions{}))
		db.await(ctx, db.name+" is gone, or its node is", func() bool {
			pod := w.Pod(rig.Namespace, db.name+"-0")
			return pod == nil || t.Failed() || pod.Spec.NodeName != "" && !nodestate.Reported(w.Node(pod.Spec.NodeName)).Ready()
		})
	})
	if db.awaitFirstPod(ctx); db.pod.Spec.NodeName != node {
		t.Fatalf("%s runs on %s and not on %s", db.name, db.pod.Spec.NodeName, node)
	}
	db.awaitWrite(ctx)
	return db
}

// losePath breaks the path from a node to a volume of either driver, until the test ends.
func (w *world) losePath(ctx context.Context, t *testing.T, pv *v1.PersistentVolume, node string) {
	t.Helper()
	driver := w.Driver
	if pv.Spec.CSI.Driver == rig.SecondDriver {
		driver = w.Second
	}
	rig.Must(t, driver.FailPath(ctx, pv.Spec.CSI.VolumeHandle, node))
	rig.Cleanup(t, testTimeout, func(ctx context.Context) { rig.Check(t, driver.HealPath(ctx, pv.Spec.CSI.VolumeHandle, node)) })
}

// leaveLostPath breaks the path of the database's node, and waits until the pod has moved and the hold has ended.
func (db *database) leaveLostPath(ctx context.Context) {
	db.t.Helper()
	node := db.pod.Spec.NodeName
	db.losePath(ctx, db.t, db.pv, node)
	db.awaitMoved(ctx)
	db.awaitClean(ctx, db.t, node)
	db.wantMovedOnce()
}

// awaitClean waits until a node is Ready, with no taint and no annotation of ha-sidecar.
func (w *world) awaitClean(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	var node *v1.Node
	if err := w.Await(ctx, name+" is Ready and clean", func() bool {
		node = w.Node(name)
		return nodestate.Reported(node).Ready() && len(node.Spec.Taints) == 0 && !hasOurAnnotation(node)
	}); err != nil {
		t.Fatalf("%v; Ready: %v, taints: %v, annotations: %v", err, nodestate.Reported(node).Ready(), node.Spec.Taints, node.Annotations)
	}
}

func hasOurAnnotation(node *v1.Node) bool {
	for key := range node.Annotations {
		// A healthy node has this one for as long as its power device has a pass.
		if strings.Contains(key, "ha-sidecar.io/") && key != powerproof.AnnotationReadOn {
			return true
		}
	}
	return false
}

// awaitReason waits until an event gives the reason for which the pod stays.
func (db *database) awaitReason(ctx context.Context, reason string) {
	db.t.Helper()
	db.await(ctx, "an event about "+db.pod.Name+" gives the reason "+reason, func() bool {
		return db.hasPodEvent("FailoverRefused", reason) || db.hasPodEvent("FailoverDelayed", reason)
	})
}

// awaitEventOn waits for an event about the named object.
func (w *world) awaitEventOn(ctx context.Context, t *testing.T, name, reason string) {
	t.Helper()
	w.MustAwait(ctx, t, name+" has the event "+reason, func() bool { return len(w.Events(name, reason)) > 0 })
}

// wantMovedOnce checks that one pod was replaced, and that no request of ha-sidecar removed it a second time.
func (db *database) wantMovedOnce() {
	db.t.Helper()
	deleted, removals := db.deletions(db.pod.Name), db.removals()
	if len(deleted) != 1 || len(removals) > 1 {
		db.t.Errorf("the pods %v of %s were deleted, want one; the requests: %v", deleted, db.name, removals)
	}
}

// wantNeverMoved checks that no pod of the database was evicted or deleted.
func (db *database) wantNeverMoved(ctx context.Context) {
	db.t.Helper()
	db.wantPodExists(ctx)
	if deleted := db.deletions(db.pod.Name); len(deleted) > 0 {
		db.t.Errorf("the pods %v of %s were deleted", deleted, db.name)
	}
}

// removals returns the successful evictions and deletions of the database's pods by any ha-sidecar.
func (db *database) removals() []rig.Request {
	db.t.Helper()
	requests, err := db.Requests()
	rig.Must(db.t, err)
	return slices.DeleteFunc(requests, func(q rig.Request) bool {
		return q.Resource != "pods" || q.Name != db.pod.Name || q.Verb != "delete" && q.Subresource != "eviction" || q.Code >= http.StatusMultipleChoices
	})
}
