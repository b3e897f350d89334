//go:build integration

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/podhealth"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// database is a StatefulSet with one writer pod and a provisioned claim of the same name.
type database struct {
	*world
	t    *testing.T
	name string
	pv   *v1.PersistentVolume
	// pod is the latest pod seen running. uids lists all pods that have run.
	pod  *v1.Pod
	uids []string
	// failed lists the nodes whose path to the volume is broken.
	failed []string
	// keepsHold is set if the node's hold outlasts the test.
	keepsHold bool
}

// startDatabase starts a database on the node and waits until it writes.
func (w *world) startDatabase(ctx context.Context, t *testing.T, name, node string, changes ...func(*v1.PodTemplateSpec)) *database {
	t.Helper()
	db := w.createDatabase(ctx, t, name, node, changes...)
	db.awaitFirstPod(ctx)
	if node != "" && db.pod.Spec.NodeName != node {
		t.Fatalf("%s runs on %s and not on %s", name, db.pod.Spec.NodeName, node)
	}
	db.awaitWrite(ctx)
	return db
}

// createDatabase starts a database and does not wait for it.
func (w *world) createDatabase(ctx context.Context, t *testing.T, name, node string, changes ...func(*v1.PodTemplateSpec)) *database {
	t.Helper()
	db := w.provision(ctx, t, name)
	db.start(ctx, node, changes...)
	return db
}

// provision creates a database's claim without starting its pod.
func (w *world) provision(ctx context.Context, t *testing.T, name string, modes ...v1.PersistentVolumeAccessMode) *database {
	t.Helper()
	pv, err := w.Provision(ctx, name, modes...)
	rig.Must(t, err)
	db := &database{world: w, t: t, name: name, pv: pv}
	rig.Cleanup(t, testTimeout, db.cleanUp)
	return db
}

// start creates the StatefulSet and does not wait for its pod.
func (db *database) start(ctx context.Context, node string, changes ...func(*v1.PodTemplateSpec)) {
	db.t.Helper()
	rig.Must(db.t, db.CreateStatefulSet(ctx, db.name, db.template(node, changes...)))
}

// template returns a writer of the database's claim that prefers the node.
func (db *database) template(node string, changes ...func(*v1.PodTemplateSpec)) v1.PodTemplateSpec {
	db.t.Helper()
	template, err := rig.WriterPod(db.name, node)
	rig.Must(db.t, err)
	for _, change := range changes {
		change(&template)
	}
	return template
}

// awaitFirstPod waits for the first pod.
func (db *database) awaitFirstPod(ctx context.Context) {
	db.t.Helper()
	pod, err := db.AwaitRunning(ctx, db.name+"-0", "")
	if err != nil {
		db.t.Fatalf("%v; state: %s", err, db.describe())
	}
	db.pod, db.uids = pod, []string{string(pod.UID)}
}

// id returns the volume handle.
func (db *database) id() string { return db.pv.Spec.CSI.VolumeHandle }

// attachment returns the volume's VolumeAttachment on the node, or nil.
func (db *database) attachment(node string) *storagev1.VolumeAttachment {
	return db.Attachment(db.pv.Name, node)
}

// awaitMoved waits until the database writes on another node, and checks its file.
func (db *database) awaitMoved(ctx context.Context) {
	db.t.Helper()
	from := db.pod.Spec.NodeName
	db.awaitReplaced(ctx)
	if db.pod.Spec.NodeName == from {
		db.t.Fatalf("%s came back on %s", db.name, from)
	}
}

// awaitReplaced waits until a new pod writes, on any node.
func (db *database) awaitReplaced(ctx context.Context) {
	db.t.Helper()
	pod, err := db.AwaitRunning(ctx, db.pod.Name, string(db.pod.UID))
	if err != nil {
		db.t.Fatalf("%v; state: %s", err, db.describe())
	}
	db.pod, db.uids = pod, append(db.uids, string(pod.UID))
	db.awaitWrite(ctx)
}

// awaitWrite waits until the current pod has written, and checks the file.
func (db *database) awaitWrite(ctx context.Context) {
	db.t.Helper()
	writer := string(db.pod.UID) + "@" + db.pod.Spec.NodeName
	db.await(ctx, db.name+" writes on "+db.pod.Spec.NodeName, func() bool {
		lines, err := db.Lines(db.name)
		return err == nil && len(lines) > 0 && lines[len(lines)-1].Writer == writer
	})
	if _, err := db.CheckVolume(db.name, db.uids...); err != nil {
		db.t.Fatal(err)
	}
}

// await is like Await but fails the test with a description of the database.
func (db *database) await(ctx context.Context, what string, condition func() bool) {
	db.t.Helper()
	if err := db.Await(ctx, what, condition); err != nil {
		db.t.Fatalf("%v; state: %s", err, db.describe())
	}
}

// awaitEvent waits for an event about the pod whose message has the text.
func (db *database) awaitEvent(ctx context.Context, reason, text string) {
	db.t.Helper()
	db.await(ctx, fmt.Sprintf("an event %s about %s says %q", reason, db.pod.Name, text), func() bool { return db.hasPodEvent(reason, text) })
}

func (db *database) hasPodEvent(reason, text string) bool {
	return slices.ContainsFunc(db.Events(db.pod.Name, reason), func(e *v1.Event) bool {
		return e.InvolvedObject.UID == db.pod.UID && strings.Contains(e.Message, text)
	})
}

// wantUntouched checks on the API server that the pod is not terminating and that its VolumeAttachment is
// neither fenced nor being deleted.
func (db *database) wantUntouched(ctx context.Context) {
	db.t.Helper()
	db.wantPodExists(ctx)
	pod, err := db.Client.CoreV1().Pods(rig.Namespace).Get(ctx, db.pod.Name, metav1.GetOptions{})
	if err != nil || pod.DeletionTimestamp != nil {
		db.t.Fatalf("pod %s is terminating or gone: %v", db.pod.Name, err)
	}
	va := db.liveAttachment(ctx)
	if va == nil || va.DeletionTimestamp != nil || volume.Fenced(va) {
		db.t.Fatalf("the VolumeAttachment of %s was touched: %v", db.name, va)
	}
}

// wantPodExists checks on the API server that the pod was not force-deleted.
func (db *database) wantPodExists(ctx context.Context) {
	db.t.Helper()
	pod, err := db.Client.CoreV1().Pods(rig.Namespace).Get(ctx, db.pod.Name, metav1.GetOptions{})
	if err != nil || pod.UID != db.pod.UID {
		db.t.Fatalf("pod %s was deleted: %v", db.pod.Name, err)
	}
}

func (db *database) liveAttachment(ctx context.Context) *storagev1.VolumeAttachment {
	db.t.Helper()
	va := db.attachment(db.pod.Spec.NodeName)
	if va == nil {
		return nil
	}
	va, err := db.Client.StorageV1().VolumeAttachments().Get(ctx, va.Name, metav1.GetOptions{})
	rig.Must(db.t, err)
	return va
}

// describe summarizes the database's state for failure messages.
func (db *database) describe() string {
	var b strings.Builder
	if pod := db.Pod(rig.Namespace, db.name+"-0"); pod != nil {
		fmt.Fprintf(&b, "pod %s on %s phase %s deleting %v; ", pod.UID, pod.Spec.NodeName, pod.Status.Phase, pod.DeletionTimestamp)
	}
	for _, n := range db.Nodes {
		if held(db.Node(n.Name)) {
			fmt.Fprintf(&b, "%s is held; ", n.Name)
		}
		if va := db.attachment(n.Name); va != nil {
			fmt.Fprintf(&b, "VolumeAttachment on %s attached %v deleting %v; ", n.Name, va.Status.Attached, va.DeletionTimestamp)
		}
	}
	for _, e := range db.Events(db.name+"-0", "FailoverRefused", "FailoverEnded", "FailoverDelayed", "FenceFailed", "FailedScheduling") {
		fmt.Fprintf(&b, "%s: %s; ", e.Reason, e.Message)
	}
	return b.String()
}

// cleanUp repairs the paths, deletes the database and its claim, and waits until the volume is gone.
// Unless keepsHold is set, it also waits until the holds are released.
func (db *database) cleanUp(ctx context.Context) {
	db.repairPaths(ctx)
	err := db.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, db.name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)})
	if err != nil && !apierrors.IsNotFound(err) {
		db.t.Error(err)
	}
	for _, node := range db.Nodes {
		if !db.keepsHold && db.fencedOn(node.Name) {
			db.unfenceAfterUnmount(ctx, node)
		}
	}
	if err := db.Await(ctx, db.name+" leaves no trace", func() bool {
		if db.Pod(rig.Namespace, db.name+"-0") != nil {
			return false
		}
		for _, n := range db.Nodes {
			node := db.Node(n.Name)
			if db.attachment(n.Name) != nil || node == nil || !db.keepsHold && strings.Contains(node.Annotations[volume.HoldKey(rig.Driver)], `"`+db.pv.Name+`"`) {
				return false
			}
		}
		return true
	}); err != nil {
		db.t.Errorf("%v; state: %s", err, db.describe())
	}
	rig.Check(db.t, db.Unprovision(ctx, db.name, db.pv))
}

// unfenceAfterUnmount waits until the node has unmounted the fenced volume and then sets the unfence annotation,
// which avoids a reboot.
func (db *database) unfenceAfterUnmount(ctx context.Context, node *rig.Node) {
	unique := string(volume.UniqueName(rig.Driver, volume.Handle(db.id())))
	if err := db.Await(ctx, node.Name+" has unmounted the volume", func() bool {
		status, err := node.Agent.Status(ctx)
		return err == nil && !slices.Contains(status.VolumesInUse, unique)
	}); err != nil {
		db.t.Error(err)
	}
	rig.Check(db.t, db.Unfence(ctx, node.Name))
}

func held(node *v1.Node) bool {
	return rig.HasTaint(node, volume.HoldKey(rig.Driver))
}

// deletions returns the UIDs of all pods of that name that were evicted or deleted.
func (w *world) deletions(name string) []types.UID {
	var uids []types.UID
	for _, ch := range w.Observer.Changes() {
		pod, ok := ch.New.(*v1.Pod)
		if ch.Verb == "deleted" {
			pod, ok = ch.Old.(*v1.Pod)
		}
		if ok && pod.Name == name && (ch.Verb == "deleted" || pod.DeletionTimestamp != nil) && !slices.Contains(uids, pod.UID) {
			uids = append(uids, pod.UID)
		}
	}
	return uids
}

// withUID returns delete options with a UID precondition.
func withUID(uid types.UID) metav1.DeleteOptions {
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}}
}

func (db *database) awaitHoldReleased(ctx context.Context, node string) {
	db.t.Helper()
	db.await(ctx, "the hold on "+node+" is released", func() bool { return !held(db.Node(node)) })
}

// reportTo makes the databases report failures to t until t ends.
func reportTo(t *testing.T, dbs ...*database) {
	for _, db := range dbs {
		parent := db.t
		db.t = t
		t.Cleanup(func() { db.t = parent })
	}
}

// wantNoAction checks that the pod and its VolumeAttachment are untouched and that no node was ever held.
func (db *database) wantNoAction(ctx context.Context) {
	db.t.Helper()
	db.wantUntouched(ctx)
	if n := len(db.deletions(db.pod.Name)); n != 0 {
		db.t.Errorf("%d pods were evicted", n)
	}
	for _, ch := range db.Observer.Changes() {
		if node, ok := ch.New.(*v1.Node); ok && held(node) {
			db.t.Fatalf("node %s was held", node.Name)
		}
	}
}

func abnormal(pod *v1.Pod) bool {
	return pod != nil && podhealth.Reports(pod, v1.VolumeHealthInaccessible)
}

// startDatabases starts n databases on one node and waits until all run.
func (w *world) startDatabases(ctx context.Context, t *testing.T, prefix string, n int, node string) []*database {
	t.Helper()
	dbs := make([]*database, n)
	for i := range dbs {
		dbs[i] = w.createDatabase(ctx, t, fmt.Sprintf("%s-%02d", prefix, i), node, func(p *v1.PodTemplateSpec) {
			container := &p.Spec.Containers[0]
			container.Command = append(container.Command, "--interval=250ms")
		})
	}
	for _, db := range dbs {
		if db.awaitFirstPod(ctx); db.pod.Spec.NodeName != node {
			t.Fatalf("%s runs on %s and not on %s", db.name, db.pod.Spec.NodeName, node)
		}
	}
	return dbs
}

// fencedOn reports whether the node's hold record lists the volume as fenced.
func (db *database) fencedOn(node string) bool {
	n := db.Node(node)
	if n == nil {
		return false
	}
	rec, err := volume.ParseHoldRecord(n.Annotations[volume.HoldKey(rig.Driver)])
	return err == nil && slices.ContainsFunc(rec.Volumes, func(v volume.HeldVolume) bool { return v.PV == db.pv.Name && v.Fenced })
}

// eventCount sums the occurrences of the events.
func eventCount(events []*v1.Event) (n int32) {
	for _, e := range events {
		n += max(e.Count, 1)
	}
	return n
}

// awaitWouldMove waits until observe mode reports the move, and checks that nothing changed.
func (db *database) awaitWouldMove(ctx context.Context) {
	db.t.Helper()
	db.awaitEvent(ctx, "FailoverWouldMove", "--failover-mode=enforce would move 1 pods off the node")
	for _, metric := range []string{"ha_sidecar_failover_decisions_total", "ha_sidecar_failover_answers"} {
		db.await(ctx, metric+" has the move", func() bool { return db.metric(metric, `action="move"`) == 1 })
	}
	db.wantNoAction(ctx)
	if n := db.metric("ha_sidecar_failover_step_seconds_count", "."); n != 0 {
		db.t.Errorf("%v failover steps ran", n)
	}
}

// restartWith replaces all replicas with one that has the extra flags.
func (w *world) restartWith(ctx context.Context, t *testing.T, flags ...string) {
	t.Helper()
	_, err := w.Restart(ctx, flags...)
	rig.Must(t, err)
}

func (db *database) restartSidecar(ctx context.Context, flags ...string) {
	db.t.Helper()
	db.restartWith(ctx, db.t, flags...)
}
