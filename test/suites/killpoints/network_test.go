//go:build integration

package killpoints

import (
	"context"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/addonsfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

var networkCases = []fenceCase{
	{name: "both die once the fence is requested", sampled: true, leader: kills{replyLost, "post networkfences"}, executor: kills{before, "networkfences/status"}},
	{name: "the leader dies before each write", leader: kills{phase: before}},
	{name: "the leader dies before each reply", leader: kills{phase: replyLost}},
	{name: "csi-addons dies before each write", executor: kills{before, "networkfences"}},
	{name: "csi-addons dies before each reply", executor: kills{replyLost, "networkfences"}},
	{name: "the Node is deleted midway", midway: (*fenceMove).deleteUnfencedNode},
}

func TestNetworkFenceObjects(t *testing.T) {
	startFenceWorld(t, fenceKind{
		name: "network", prepare: (*fenceWorld).prepareAddons, checkLedger: (*fenceMove).checkBlocked,
		configMap: "ha-sidecar-fences-" + volume.ClusterName, entries: 1,
		leaderWrites: []string{
			"patch nodes", "patch volumeattachments", "put configmaps", "post networkfences", "patch pods/status", "patch networkfences", "delete networkfences",
		},
		executorWrites: []string{"put networkfences", "put networkfences/status"},
	}).playAll(t, networkCases)
}

func (w *fenceWorld) prepareAddons(ctx context.Context, t *testing.T) {
	t.Helper()
	rig.Must(t, w.InstallCSIAddons(ctx))
	_, err := w.Client.CoreV1().Secrets(rig.Namespace).Create(ctx, &v1.Secret{ObjectMeta: metav1.ObjectMeta{Name: storageSecret}}, metav1.CreateOptions{})
	rig.Must(t, err)
	w.prepareExecutor(t, "csi-addons-manager", "--namespace="+rig.Namespace, "--enable-auth=false", "--health-probe-bind-address=0")
}

func (m *fenceMove) hasFenceObjects(ctx context.Context) bool {
	list, err := m.Dynamic.Resource(addonsfence.Fences).List(ctx, metav1.ListOptions{})
	rig.Must(m.t, err)
	return len(list.Items) > 0
}

// deleteUnfencedNode leaves the next leader an unanswered request, and no Node with the address.
func (m *fenceMove) deleteUnfencedNode(ctx context.Context) {
	m.executor.kill()
	m.MustAwait(ctx, m.t, "the fence is requested", func() bool { return m.hasFenceObjects(ctx) })
	m.leader.kill()
	m.wantPodKept()
	rig.Must(m.t, m.Client.CoreV1().Nodes().Delete(ctx, m.node, metav1.DeleteOptions{}))
}

// checkBlocked requires one unbroken fence, from before the pod's deletion until after the unmount.
func (m *fenceMove) checkBlocked(ctx context.Context, podDeleted time.Time) {
	ledger, err := m.Driver.Ledger(ctx)
	rig.Must(m.t, err)
	calls := slices.DeleteFunc(ledger, func(e state.Entry) bool {
		return e.Time.Before(m.began) || !slices.Contains([]string{state.OpNetworkFence, state.OpNetworkUnfence}, e.Op)
	})
	calls = slices.CompactFunc(calls, func(a, b state.Entry) bool { return a.Op == b.Op })
	switch {
	case len(calls) == 0, calls[0].Op != state.OpNetworkFence, calls[0].Time.After(podDeleted):
		m.t.Errorf("the pod was deleted at %v, before the fence: %+v", podDeleted, calls)
	case m.Node(m.node) == nil:
		if len(calls) > 1 {
			m.t.Errorf("the fence of a deleted Node was lifted: %+v", calls)
		}
	case len(calls) != 2, calls[1].Time.Before(m.lastOf(ctx, dataVolume, state.OpUnstage)):
		m.t.Errorf("want the fence lifted once, after the unmount: %+v", calls)
	case m.hasFenceObjects(ctx):
		m.t.Error("a NetworkFence is left")
	}
}
