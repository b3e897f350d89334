//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// A pod that also writes to another driver's volume is evicted. It is not fenced if it does not stop, because
// the fence would not cover that volume.
func TestPiraeus18_SecondVolumeOfAnotherDriver(t *testing.T) {
	ctx, w, node := parallelTest(t)
	w.otherVolume(ctx, t, "piraeus18-other")
	db := w.startDatabase(ctx, t, "piraeus18", node, func(p *v1.PodTemplateSpec) {
		addVolume(p, "other", v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "piraeus18-other"}})
	})
	db.hangContainerStop(ctx)
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverEnded", "cannot be fenced")
	db.wantPodExists(ctx)
	if va := db.liveAttachment(ctx); va == nil || volume.Fenced(va) {
		t.Errorf("the VolumeAttachment was touched: %v", va)
	}
	rig.Must(t, w.NodeNamed(node).Agent.Release(ctx))
	db.awaitMoved(ctx)
}

// A pod that fits on only one node is not evicted.
func TestPiraeusPR25_NowhereElseToRun(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "pr25", node, pinTo(node))
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverRefused", "NowhereToGo")
	db.wantUntouched(ctx)
	if n := len(w.deletions(db.pod.Name)); n != 0 {
		t.Errorf("%d pods were evicted", n)
	}
	if held(w.Node(node)) {
		t.Errorf("%s is held although nothing moves", node)
	}
}

// A pod with required affinity to another pod on its node is not moved, and the event says why.
func TestCSM165_RequiredPodAffinity(t *testing.T) {
	ctx, w, node := parallelTest(t)
	mate := w.startDatabase(ctx, t, "csm165-mate", node)
	db := w.startDatabase(ctx, t, "csm165", node, func(p *v1.PodTemplateSpec) {
		p.Spec.Affinity.PodAffinity = &v1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
			TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": mate.name}},
		}}}
	})
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverRefused", "NowhereToGo: pod default/csm165-0 requires (podAffinity) to run on the node of pod default/csm165-mate-0")
	db.wantUntouched(ctx)
	mate.wantUntouched(ctx)
}

// Pods are not moved while their namespace opts out.
func TestOptOutOfANamespace(t *testing.T) {
	ctx, w, node := serialTest(t)
	db := w.startDatabase(ctx, t, "opt-out", node)
	annotate := func(ctx context.Context, value any) {
		if _, err := w.Client.CoreV1().Namespaces().Patch(ctx, rig.Namespace, types.MergePatchType, annotation(volume.ScopeKey, value), metav1.PatchOptions{}); err != nil {
			t.Error(err)
		}
	}
	annotate(ctx, "disabled")
	rig.Cleanup(t, testTimeout, func(ctx context.Context) { annotate(ctx, nil) })
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverRefused", "OptedOut")
	db.wantUntouched(ctx)
	annotate(ctx, nil)
	db.awaitMoved(ctx)
}

// An opt-out on the claim or on the StatefulSet counts, and changing it restarts nothing.
func TestOptOutOfAClaimOrStatefulSet(t *testing.T) {
	ctx, w, node := parallelTest(t)
	for object, annotate := range scopeSetters {
		db := w.startDatabase(ctx, t, "out-by-"+strings.ToLower(object), node)
		annotate(ctx, db, "disabled")
		db.breakPath(ctx)
		db.awaitEvent(ctx, "FailoverRefused", "disabled on "+object+" "+db.name)
		db.wantUntouched(ctx)
		annotate(ctx, db, nil)
		db.awaitMoved(ctx)
		db.awaitHoldReleased(ctx, node)
	}
}

// Only the databases that have opted in are moved.
func (w *world) onlyOptedInPodsMove(t *testing.T) {
	ctx := rig.Context(t, 2*testTimeout)
	w.restartWith(ctx, t, "--failover-scope=opt-in")
	dbs := map[string]*database{}
	for object := range scopeSetters {
		dbs[object] = w.startDatabase(ctx, t, "in-by-"+strings.ToLower(object), "node-1")
	}
	for _, db := range dbs {
		db.breakPath(ctx)
		db.awaitEvent(ctx, "FailoverRefused", "NotOptedIn")
	}
	for object, db := range dbs {
		db.wantUntouched(ctx)
		scopeSetters[object](ctx, db, "enabled")
		db.awaitMoved(ctx)
	}
}

// scopeSetters set volume.ScopeKey on an object of a database, or remove it for nil.
var scopeSetters = map[string]func(context.Context, *database, any){
	"claim": func(ctx context.Context, db *database, value any) {
		_, err := db.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Patch(ctx, db.name, types.MergePatchType, annotation(volume.ScopeKey, value), metav1.PatchOptions{})
		rig.Must(db.t, err)
	},
	"StatefulSet": func(ctx context.Context, db *database, value any) {
		_, err := db.Client.AppsV1().StatefulSets(rig.Namespace).Patch(ctx, db.name, types.MergePatchType, annotation(volume.ScopeKey, value), metav1.PatchOptions{})
		rig.Must(db.t, err)
	},
}

// Pods are not moved while the CSIDriver has the paused annotation.
func TestPausedDriver(t *testing.T) {
	ctx, w, node := serialTest(t)
	db := w.startDatabase(ctx, t, "paused", node)
	annotate := func(ctx context.Context, value any) {
		if _, err := w.Client.StorageV1().CSIDrivers().Patch(ctx, rig.Driver, types.MergePatchType, annotation(volume.AnnotationPaused, value), metav1.PatchOptions{}); err != nil {
			t.Error(err)
		}
	}
	annotate(ctx, "array upgrade")
	rig.Cleanup(t, testTimeout, func(ctx context.Context) { annotate(ctx, nil) })
	db.breakPath(ctx)
	db.awaitEvent(ctx, "FailoverRefused", "paused (array upgrade)")
	db.wantUntouched(ctx)
	annotate(ctx, nil)
	db.awaitMoved(ctx)
}

// annotation returns a merge patch that sets an annotation, or removes it if value is nil.
func annotation(key string, value any) []byte {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]any{key: value}}})
	if err != nil {
		panic(err) // strings and nil can be encoded
	}
	return patch
}

func (db *database) annotatePod(ctx context.Context, key, value string) {
	db.t.Helper()
	_, err := db.Client.CoreV1().Pods(rig.Namespace).Patch(ctx, db.pod.Name, types.MergePatchType, annotation(key, value), metav1.PatchOptions{})
	rig.Must(db.t, err)
}

// addVolume mounts one more volume in the pod, writable.
func addVolume(p *v1.PodTemplateSpec, name string, source v1.VolumeSource) {
	p.Spec.Volumes = append(p.Spec.Volumes, v1.Volume{Name: name, VolumeSource: source})
	container := &p.Spec.Containers[0]
	container.VolumeMounts = append(container.VolumeMounts, v1.VolumeMount{Name: name, MountPath: "/" + name})
}

func addHostPath(p *v1.PodTemplateSpec) {
	addVolume(p, "host", v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: "/tmp"}})
}

// pinTo lets a pod run on one node only.
func pinTo(node string) func(*v1.PodTemplateSpec) {
	return func(p *v1.PodTemplateSpec) { p.Spec.NodeSelector = map[string]string{v1.LabelHostname: node} }
}

// otherVolume creates a published volume of otherDriver and a claim for it.
func (w *world) otherVolume(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	no := false
	_, err := w.Client.StorageV1().CSIDrivers().Create(ctx, &storagev1.CSIDriver{
		ObjectMeta: metav1.ObjectMeta{Name: otherDriver}, Spec: storagev1.CSIDriverSpec{AttachRequired: &no},
	}, metav1.CreateOptions{})
	rig.Must(t, err)
	pv, err := w.NewVolume(ctx, name+"-made")
	rig.Must(t, err)
	store, err := state.New(state.Config{Dir: w.StateDir()})
	rig.Must(t, err)
	handle := pv.Spec.CSI.VolumeHandle
	if _, err := store.Publish(ctx, state.Publication{Volume: handle, Node: otherNode, Mode: "SINGLE_NODE_WRITER"}); err != nil {
		t.Fatal(fmt.Errorf("publishing the other driver's volume: %w", err))
	}
	other := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: *pv.Spec.DeepCopy()}
	other.Spec.CSI.Driver, other.Spec.ClaimRef = otherDriver, &v1.ObjectReference{Namespace: rig.Namespace, Name: name}
	if _, err := w.Client.CoreV1().PersistentVolumes().Create(ctx, other, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	none := ""
	claim := &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeClaimSpec{
		AccessModes: other.Spec.AccessModes, VolumeName: name, StorageClassName: &none,
		Resources: v1.VolumeResourceRequirements{Requests: other.Spec.Capacity},
	}}
	if _, err := w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Create(ctx, claim, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// Three replicas with anti-affinity run on three nodes. The one whose volume fails is not moved, and no
// move is announced, until another replica frees a node.
func TestUnschedulableReplicaIsNotMoved(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{Nodes: 3, Replicas: 1, Values: append([]string{"rbac.finishMoves=true"}, quickValues...), SidecarArgs: quickArgs})
	setup := testContext(t)
	apart := func(p *v1.PodTemplateSpec) {
		p.Labels["cluster"] = "db"
		p.Spec.Affinity.PodAntiAffinity = &v1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []v1.PodAffinityTerm{{
			TopologyKey: v1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"cluster": "db"}},
		}}}
	}
	db := w.startDatabase(setup, t, "replica-0", w.Nodes[0].Name, apart)
	w.startDatabase(setup, t, "replica-1", w.Nodes[1].Name, apart)
	last := w.startDatabase(setup, t, "replica-2", w.Nodes[2].Name, apart)

	t.Run("Observe", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, db)
		db.breakPath(ctx)
		db.awaitEvent(ctx, "FailoverRefused", "NowhereToGo: no other node can take pod default/replica-0-0")
		if events := w.Events(db.pod.Name, "FailoverWouldMove"); len(events) > 0 {
			t.Errorf("a move was announced: %s", events[0].Message)
		}
		db.wantNoAction(ctx)
	})

	db.restartSidecar(testContext(t), "--failover-mode=enforce", "--fence=detach")
	t.Run("Enforce", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, db)
		db.await(ctx, "the move is refused again", func() bool {
			return w.metric("ha_sidecar_failover_answers", `action="refuse".*reason="NowhereToGo"`) == 1
		})
		db.wantNoAction(ctx)
	})

	t.Run("NodeIsFreed", func(t *testing.T) {
		ctx := testContext(t)
		reportTo(t, db)
		node := last.pod.Spec.NodeName
		rig.Must(t, w.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, last.name, metav1.DeleteOptions{}))
		db.awaitMoved(ctx)
		if db.pod.Spec.NodeName != node {
			t.Errorf("it moved to %s, want %s", db.pod.Spec.NodeName, node)
		}
	})
}
