//go:build integration

package killpoints

import (
	"context"
	"slices"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// scenario is run once for each point and phase.
type scenario struct {
	name string
	// first lists crashes that precede the one under test. Points refer to the process that follows them.
	first []crash
	// requests lists the requests to crash at, in any order.
	requests []string
	// run starts and ends with an idle world. name is unique to the run and is used for all its objects.
	run func(ctx context.Context, t *testing.T, w *world, name string)
	// afterCrash, if set, runs between a crash and the start of the next process.
	afterCrash func(ctx context.Context, w *world, name string) error
}

var scenarios = []scenario{
	{
		name: "attach and detach",
		requests: []string{
			"patch persistentvolumes", "patch volumeattachments", "patch volumeattachments/status",
			"put volumeattachments", "put volumeattachments/status", "ControllerPublishVolume", "ControllerUnpublishVolume",
		},
		run: attachAndDetach,
	},
	{
		name: "fence",
		requests: []string{
			"patch nodes", "patch nodes/status", "patch volumeattachments", "patch pods/status", "post pods/eviction", "delete pods",
			"delete volumeattachments", "ControllerUnpublishVolume",
		},
		run: fence,
	},
	{name: "provision and delete", requests: provisionRequests, run: provisionAndDelete},
	{name: "provision, claim deleted", requests: provisionRequests, run: provisionAndDelete, afterCrash: deleteClaim},
	{name: "retain, claim deleted", requests: []string{"put configmaps", "CreateVolume", "post persistentvolumes"}, run: provisionAndRetain, afterCrash: deleteClaim},
	{name: "restore", requests: []string{"put volumesnapshots"}, run: restoreAndDelete},
	// external-provisioner 1507: the finalizer was the only trace of the claim and stayed on the snapshot
	// forever.
	{name: "restore, claim deleted", requests: []string{"put volumesnapshots", "put configmaps"}, run: restoreAndDelete, afterCrash: deleteClaim},
	{name: "clone", requests: []string{"put persistentvolumeclaims"}, run: cloneAndDelete},
	{name: "clone, claim deleted", requests: []string{"put persistentvolumeclaims"}, run: cloneAndDelete, afterCrash: deleteClaim},
	{name: "reschedule", requests: []string{"patch persistentvolumeclaims", "put configmaps", "CreateVolume"}, run: reschedule},
	// The second process is also killed, while or after it takes over the journal, which is the only record of
	// the volume.
	{
		name: "takeover, claim deleted", first: []crash{{point{"CreateVolume", 1}, replyLost}}, requests: provisionRequests,
		run: provisionAndDelete, afterCrash: deleteClaim,
	},
}

func (s scenario) has(p point) bool { return slices.Contains(s.requests, p.What) }

// attachAndDetach makes a VolumeAttachment, and deletes it and then the
// PersistentVolume.
func attachAndDetach(ctx context.Context, t *testing.T, w *world, name string) {
	const node = "node-1"
	if _, err := w.NewVolume(ctx, name); err != nil {
		t.Fatal(err)
	}
	vas := w.Client.StorageV1().VolumeAttachments()
	_, err := vas.Create(ctx, rig.VolumeAttachment(name, name, node), metav1.CreateOptions{})
	rig.Must(t, err)
	w.MustAwait(ctx, t, name+" is attached", func() bool {
		va := w.Attachment(name, node)
		return va != nil && va.Status.Attached
	})
	rig.Must(t, vas.Delete(ctx, name, metav1.DeleteOptions{}))
	w.MustAwait(ctx, t, name+" is detached", func() bool { return w.Attachment(name, node) == nil })
	w.deleteVolume(ctx, t, name)
}

// deleteVolume deletes the claim and the PersistentVolume and waits until the latter is gone.
func (w *world) deleteVolume(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	rig.Must(t, w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Delete(ctx, name, metav1.DeleteOptions{}))
	rig.Must(t, w.Client.CoreV1().PersistentVolumes().Delete(ctx, name, metav1.DeleteOptions{}))
	w.MustAwait(ctx, t, name+" leaves no PersistentVolume", func() bool {
		_, err := w.Client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
}

// fence breaks a database's storage path on a node that cannot stop containers, and waits until the
// database writes elsewhere.
func fence(ctx context.Context, t *testing.T, w *world, name string) {
	if _, err := w.NewVolume(ctx, name); err != nil {
		t.Fatal(err)
	}
	template, err := rig.WriterPod(name, "node-1")
	rig.Must(t, err)
	first, err := w.RunStatefulSet(ctx, name, template)
	rig.Must(t, err)
	node := w.NodeNamed(first.Spec.NodeName)
	rig.Must(t, node.Agent.Inject(ctx, nodectl.HangKill))
	rig.Must(t, w.Driver.FailPath(ctx, state.VolumeID(name), node.Name))
	second, err := w.AwaitRunning(ctx, first.Name, string(first.UID))
	rig.Must(t, err)
	if second.Spec.NodeName == node.Name {
		t.Fatalf("%s came back on %s", name, node.Name)
	}
	writer := string(second.UID) + "@" + second.Spec.NodeName
	w.MustAwait(ctx, t, name+" writes on "+second.Spec.NodeName, func() bool {
		lines, err := w.Lines(name)
		return err == nil && len(lines) > 0 && lines[len(lines)-1].Writer == writer
	})
	if _, err := w.CheckVolume(name, string(first.UID), string(second.UID)); err != nil {
		t.Errorf("W1, by what was written: %v", err)
	}
	rig.Must(t, node.Agent.Release(ctx))
	rig.Must(t, w.Driver.HealPath(ctx, state.VolumeID(name), node.Name))
	// A fenced node that has not rebooted must be released by annotation.
	rig.Must(t, w.Unfence(ctx, node.Name))
	w.MustAwait(ctx, t, "the hold is released", func() bool {
		n := w.Node(node.Name)
		_, held := n.Annotations[volume.HoldKey(rig.Driver)]
		return !held && !rig.HasTaint(n, volume.HoldKey(rig.Driver))
	})
	w.deleteDatabase(ctx, t, name)
}

func (w *world) deleteDatabase(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	rig.Must(t, w.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)}))
	w.MustAwait(ctx, t, name+" is gone", func() bool {
		for _, n := range w.Nodes {
			if w.Attachment(name, n.Name) != nil {
				return false
			}
		}
		return w.Pod(rig.Namespace, name+"-0") == nil
	})
	w.deleteVolume(ctx, t, name)
}
