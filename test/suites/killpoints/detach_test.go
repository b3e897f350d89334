//go:build integration

package killpoints

import (
	"context"
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/detachfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

var detachCases = []fenceCase{
	{name: "both die once the detach is requested", sampled: true, leader: kills{replyLost, "delete volumeattachments"}, executor: kills{replyLost, unpublish}},
	{name: "the leader dies before each write", leader: kills{phase: before}},
	{name: "the leader dies before each reply", leader: kills{phase: replyLost}},
	{name: "the leader dies after each write", leader: kills{phase: after}},
	{name: "the attacher dies before each write", executor: kills{phase: before}},
	{name: "the attacher dies before each reply", executor: kills{phase: replyLost}},
	{name: "the attacher dies after each write", executor: kills{phase: after}},
	{name: "a user confirms what a dead attacher has left", executor: kills{before, "patch volumeattachments/status"}, midway: (*fenceMove).awaitConfirmation},
	{name: "unpublish fails", fault: &simctl.Fault{Code: codes.Unavailable}, midway: (*fenceMove).awaitRetry},
	{name: "unpublish fails but takes effect", fault: &simctl.Fault{Code: codes.Internal, Effect: true}, midway: (*fenceMove).awaitRetry},
	{name: "unpublish hangs", fault: &simctl.Fault{Hang: true}, midway: (*fenceMove).awaitRetry},
	{name: "unpublish lands late", fault: &simctl.Fault{Delay: simctl.Duration(5 * time.Second), Detach: true}, midway: (*fenceMove).awaitRetry},
	// This one is last, because the node does not return.
	{name: "the Node is deleted midway", sampled: true, fault: &simctl.Fault{Code: codes.Unavailable}, midway: (*fenceMove).deleteNode},
}

func TestDetachFence(t *testing.T) {
	startFenceWorld(t, fenceKind{
		name: "detach", lax: true, prepare: (*fenceWorld).prepareAttacher, checkLedger: (*fenceMove).checkUnpublished,
		configMap: detachfence.ConfigMap, entries: len(databaseVolumes),
		leaderWrites:   []string{"patch nodes", "patch volumeattachments", "delete volumeattachments", "put configmaps", "patch pods/status"},
		executorWrites: []string{unpublish, "patch volumeattachments", "patch volumeattachments/status", "ControllerPublishVolume"},
	}).playAll(t, detachCases)
}

func (w *fenceWorld) prepareAttacher(_ context.Context, t *testing.T) {
	t.Helper()
	rig.Must(t, w.StopUpstream())
	socket := filepath.Join(w.dir, "trap.sock")
	driver, err := startCSIProxy(&w.executor, filepath.Join(w.dir, "driver.sock"), socket)
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, driver.stop()) })
	w.prepareExecutor(t, "csi-attacher", "--csi-address="+socket, "--timeout=3s", "--v=2")
}

func (m *fenceMove) checkUnpublished(ctx context.Context, podDeleted time.Time) {
	ledger, err := m.Driver.Ledger(ctx)
	rig.Must(m.t, err)
	for _, name := range databaseVolumes {
		rig.Check(m.t, state.CheckOneWriter(ledger, state.VolumeID(name)))
		if m.lastOf(ctx, name, state.OpUnpublish).After(podDeleted) {
			m.t.Errorf("the pod was deleted before volume %s was unpublished", name)
		}
	}
}

// findWait returns the leader's wait for an attachment, or zero.
func (m *fenceMove) findWait(attachment string) status.Wait {
	body, err := m.Sidecars[len(m.Sidecars)-1].Body(status.Path)
	if err != nil {
		return status.Wait{} // it is starting
	}
	var report status.Report
	rig.Must(m.t, json.Unmarshal([]byte(body), &report))
	for _, wait := range report.Instance.Waits {
		if strings.HasPrefix(wait.Reason, "Detach") && strings.Contains(wait.Message, attachment) {
			return wait
		}
	}
	return status.Wait{}
}

// followRemedy is a user who does what status asks for, once a wait is overdue.
func (m *fenceMove) followRemedy(ctx context.Context) (followed bool) {
	for _, name := range databaseVolumes {
		va := m.Attachment(name, m.node)
		if va == nil || !va.Status.Attached || !slices.Equal(va.Finalizers, []string{detachfence.Finalizer}) {
			continue
		}
		if wait := m.findWait(va.Name); !strings.Contains(wait.Remedy, "set status.attached") || time.Now().Before(wait.Deadline) {
			continue
		}
		if m.lastOf(ctx, name, state.OpUnpublish).Before(m.lastOf(ctx, name, state.OpPublish)) {
			m.t.Fatalf("volume %s has lost the attacher's finalizer, and is still published", name)
		}
		m.t.Logf("a user confirms the detach of volume %s", name)
		_, err := m.Client.StorageV1().VolumeAttachments().Patch(ctx, va.Name, types.MergePatchType, []byte(`{"status":{"attached":false}}`), metav1.PatchOptions{}, "status")
		rig.Must(m.t, err)
		followed = true
	}
	return followed
}

// awaitConfirmation starts no attacher, which would repair the attachment if its driver lists the published nodes.
func (m *fenceMove) awaitConfirmation(ctx context.Context) {
	rig.Must(m.t, m.revive(ctx))
	m.MustAwait(ctx, m.t, "status asks a user to confirm the detach", func() bool {
		m.wantPodKept()
		return m.followRemedy(ctx)
	})
}

func (m *fenceMove) awaitRetry(ctx context.Context) {
	m.await(ctx, "status has the error, and the attacher was asked to retry", func() bool {
		m.wantPodKept()
		va := m.Attachment(dataVolume, m.node)
		return va != nil && va.Annotations[detachfence.AnnotationRetry] != "" && m.findWait(va.Name).LastError != ""
	})
}

// deleteNode leaves the next leader without the hold.
func (m *fenceMove) deleteNode(ctx context.Context) {
	m.awaitRetry(ctx)
	m.leader.kill()
	rig.Must(m.t, m.Client.CoreV1().Nodes().Delete(ctx, m.node, metav1.DeleteOptions{}))
	retry := func() string { return m.Attachment(dataVolume, m.node).Annotations[detachfence.AnnotationRetry] }
	last := retry()
	m.await(ctx, "the next leader resumes the fence", func() bool { return retry() != last })
}

func (m *fenceMove) wantPodKept() {
	if pod := m.Pod(rig.Namespace, databasePod); pod == nil || pod.UID != m.old.UID || kube.Finished(pod) {
		m.t.Fatal("the pod was removed without the proof")
	}
}
