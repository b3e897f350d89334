//go:build integration

package e2e

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

func TestPodThatCannotStartIsDownWithAndWithoutALeader(t *testing.T) {
	t.Parallel()
	values := enforceValues(longLeases...)
	w := ownWorld(t, rig.Config{Nodes: 2, Replicas: 1, Health: "none", FeatureGates: "CSIVolumeHealth=false", Values: values, SidecarArgs: quickArgs})
	ctx := rig.Context(t, 3*testTimeout)
	unattached := w.startStuckDatabase(ctx, t, "unattached", "node-1", w.Driver, "ControllerPublishVolume")
	w.startStuckDatabase(ctx, t, "unmounted", "node-1", w.NodeNamed("node-1").Driver, "NodeStageVolume")
	hasReasons := func(want ...string) func(status.Status) bool {
		return func(s status.Status) bool {
			var reasons []string
			for _, o := range s.Down {
				reasons = append(reasons, o.Reason)
			}
			return slices.Equal(slices.Sorted(slices.Values(reasons)), want)
		}
	}

	// The leader counts an attach that the driver refuses as a mount that fails.
	_, err := w.AwaitStatus(ctx, "both pods as down", hasReasons("MountFails", "MountFails"))
	rig.Must(t, err)

	// The sidecar has no pod, so without an address the plugin reaches no leader. It then allows a minute for a start.
	_, err = w.AwaitStatus(ctx, "both pods as down without a leader", hasReasons("AwaitingAttach", "CannotStart"), "--address=")
	rig.Must(t, err)
	screen, err := w.Status(ctx, "--address=")
	rig.Must(t, err)
	screen.Want(t, 1, "Down now: 2 pods", unattached.pod.Name, "AwaitingAttach", "CannotStart")

	t.Log("Without a Lease, the cluster looks as it does before any install.")
	rig.Must(t, w.StopSidecars())
	rig.Must(t, w.Client.CoordinationV1().Leases(rig.SidecarNamespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	screen, err = w.Status(ctx, "--address=", "pod/"+unattached.pod.Name)
	rig.Must(t, err)
	screen.Want(t, 1, "Down now: 1 pod", "no path to the array", "no ha-sidecar has started")
	unattached.restartSidecar(ctx)
}

// test/suites/model relies on these.
func TestKubernetesBehavesAsInTheModel(t *testing.T) {
	ctx, w, node := parallelTest(t)
	db := w.startDatabase(ctx, t, "modelled", node)
	pods := w.Client.CoreV1().Pods(rig.Namespace)
	patch := func(body string, subresources ...string) *v1.Pod {
		t.Helper()
		pod, err := pods.Patch(ctx, db.pod.Name, types.MergePatchType, []byte(body), metav1.PatchOptions{}, subresources...)
		rig.Must(t, err)
		return pod
	}

	t.Log("A budget denies the eviction of its only pod.")
	allow := db.denyByBudget(ctx)
	eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: rig.Namespace, Name: db.pod.Name}, DeleteOptions: &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}}
	if err := pods.EvictV1(ctx, eviction); !apierrors.IsTooManyRequests(err) {
		t.Errorf("evicting the pod: %v", err)
	}
	allow(ctx)

	t.Log("A finalizer keeps a pod that was deleted by force, and a second deletion does not change its time.")
	patch(`{"metadata":{"finalizers":["example.com/keep"]}}`)
	force := metav1.DeleteOptions{GracePeriodSeconds: new(int64)}
	rig.Must(t, pods.Delete(ctx, db.pod.Name, force))
	deleted := patch(`{}`).DeletionTimestamp

	t.Log("The volume of a pod that has ended is detached, although the pod exists.")
	db.await(ctx, "the volume is detached", func() bool { return db.attachment(node) == nil })
	rig.Must(t, pods.Delete(ctx, db.pod.Name, force))
	if pod := patch(`{}`); pod.UID != db.pod.UID || !pod.DeletionTimestamp.Equal(deleted) {
		t.Errorf("the pod was deleted at %v, and is now %v", deleted, pod.ObjectMeta)
	}
	patch(`{"metadata":{"finalizers":null}}`)
	db.awaitReplaced(ctx)
}
