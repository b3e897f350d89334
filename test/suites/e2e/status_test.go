//go:build integration

package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Only the node monitors report health. An eviction that is denied goes on being tried until a test allows it.
func TestStatus(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{
		Nodes: 3, Replicas: 1, Health: "none", FeatureGates: "CSIVolumeHealth=false",
		Values:      enforceValues(append([]string{"nodeMonitor.enabled=true", "nodeMonitor.interval=2s", "failover.evictDeadline=10m"}, longLeases...)...),
		SidecarArgs: append([]string{"--lease-grace=10s"}, quickArgs...),
		ClusterArgs: []string{"kube-controller-manager=--node-monitor-grace-period=16s", "kube-controller-manager=--node-monitor-period=1s"},
	})
	t.Run("a lost path goes as predicted", w.lostPathGoesAsPredicted)
	t.Run("a dead node goes as predicted", w.deadNodeGoesAsPredicted)
	t.Run("only the leader has the survey's gauges", w.onlyTheLeaderCounts)
	t.Run("ha-sidecar status prints what the plugin does", w.bothProgramsAgree)
	t.Run("broken set-ups are found", w.sidecarSetUpsAreFound)
}

func optOut(p *v1.PodTemplateSpec) { p.Annotations[volume.ScopeKey] = "disabled" }

// mixedPods are databases on one node, by kind.
type mixedPods struct {
	*world
	t     *testing.T
	node  string
	dbs   map[string]*database
	allow func(context.Context)
}

func (w *world) startMixedPods(ctx context.Context, t *testing.T, node string) mixedPods {
	t.Helper()
	m := mixedPods{world: w, t: t, node: node, dbs: map[string]*database{}}
	for kind, changes := range map[string][]func(*v1.PodTemplateSpec){
		"plain": nil, "budget": nil, "opted-out": {optOut}, "host-path": {addHostPath}, "pinned": {pinTo(node)},
	} {
		m.dbs[kind] = w.createDatabase(ctx, t, kind+"-on-"+node, node, append(changes, func(p *v1.PodTemplateSpec) {
			p.Spec.Containers[0].Command = append(p.Spec.Containers[0].Command, "--interval=250ms")
		})...)
	}
	for _, db := range m.dbs {
		db.awaitFirstPod(ctx)
		db.awaitWrite(ctx)
	}
	m.allow = m.dbs["budget"].denyByBudget(ctx)
	return m
}

// awaitPrediction waits until status gives each kind its way, or the reason for which it stays.
func (m mixedPods) awaitPrediction(ctx context.Context, failure status.Failure, want map[string]string) {
	m.t.Helper()
	_, err := m.AwaitStatus(ctx, fmt.Sprint(want), func(s status.Status) bool {
		return len(s.Pods) == len(want) && !slices.ContainsFunc(s.Pods, func(p status.Pod) bool {
			kind, _, _ := strings.Cut(p.Name, "-on-")
			outcome := p.LostPath
			if failure == status.DeadNode {
				outcome = p.DeadNode
			}
			return string(outcome.Way)+outcome.Reason != want[kind]
		})
	}, "node/"+m.node)
	rig.Must(m.t, err)
}

// wantAsPredicted waits until the pods with the way have moved, and status shows why each of the others stays.
func (m mixedPods) wantAsPredicted(ctx context.Context, way status.Way, predicted map[string]string) {
	m.t.Helper()
	var staying []*database
	for kind, outcome := range predicted {
		db, step := m.dbs[kind], status.Refused
		switch outcome {
		case string(way):
			db.awaitMoved(ctx)
			continue
		case "DisruptionBudget":
			step = status.Evicting
		}
		staying = append(staying, db)
		_, err := m.AwaitStatus(ctx, fmt.Sprintf("the step %s of %s, with %s", step, db.name, outcome), func(s status.Status) bool {
			moves := s.Instances[0].Moves
			return len(moves) == 1 && moves[0].Step == step && moves[0].Reason == outcome
		}, "pod/"+db.pod.Name)
		rig.Must(m.t, err)
	}
	for _, db := range staying {
		db.wantUntouched(ctx)
	}
}

func (w *world) lostPathGoesAsPredicted(t *testing.T) {
	ctx := rig.Context(t, 3*testTimeout)
	m := w.startMixedPods(ctx, t, "node-1")
	predicted := map[string]string{"plain": "Eviction", "host-path": "Eviction", "budget": "DisruptionBudget", "opted-out": "OptedOut", "pinned": "NowhereToGo"}
	m.awaitPrediction(ctx, status.LostPath, predicted)
	for _, db := range m.dbs {
		db.breakPath(ctx)
	}
	m.wantAsPredicted(ctx, status.Eviction, predicted)

	budget := m.dbs["budget"]
	screen, err := w.Status(ctx, "-o", "wide")
	rig.Must(t, err)
	screen.Want(t, 3, "Moves in progress", "default/"+budget.pod.Name+" for ", "(node-1): Evicting (DisruptionBudget)",
		"The disruption budget "+budget.name+" needs 1 healthy pods", "volumes are still being moved off the node")
	if n := w.metric("ha_sidecar_held_nodes", ""); n != 1 {
		t.Errorf("the gauge has %v held nodes, want 1", n)
	}
	m.allow(ctx)
	budget.awaitMoved(ctx)
	m.dbs["plain"].wantMoveRemembered(ctx, status.LostPath, status.Eviction, m.node, "lost path")
}

func (w *world) deadNodeGoesAsPredicted(t *testing.T) {
	ctx := rig.Context(t, 3*testTimeout)
	m := w.startMixedPods(ctx, t, "node-2")
	predicted := map[string]string{"plain": "Fence", "budget": "Fence", "host-path": "UnsafeVolume", "opted-out": "OptedOut", "pinned": "NowhereToGo"}
	m.awaitPrediction(ctx, status.DeadNode, predicted)
	node := w.NodeNamed(m.node)
	rig.Must(t, node.Partition(ctx))
	rig.Cleanup(t, testTimeout, func(ctx context.Context) {
		rig.Check(t, node.Reconnect(ctx))
		w.MustAwait(ctx, t, node.Name+" is back", func() bool { return nodestate.Reported(w.Node(node.Name)).Ready() })
	})
	m.wantAsPredicted(ctx, status.Fence, predicted)
	m.dbs["plain"].wantMoveRemembered(ctx, status.DeadNode, status.Fence, m.node, "dead node")
}

// awaitPastMove waits until status has the database's last move.
func (db *database) awaitPastMove(ctx context.Context, failure status.Failure, way status.Way, from string) {
	db.t.Helper()
	_, err := db.AwaitStatus(ctx, fmt.Sprintf("a move by %s off %s after %s", way, from, failure), func(s status.Status) bool {
		return len(s.Instances[0].Outages) == 0 && slices.ContainsFunc(s.Instances[0].PastMoves, func(m status.PastMove) bool {
			return m.Failure == failure && m.Way == way && m.From == from && m.Ended.After(m.Began) && slices.Contains(m.Pods, rig.Namespace+"/"+db.pod.Name)
		})
	}, "pod/"+db.pod.Name)
	rig.Must(db.t, err)
}

// wantMoveRemembered checks that the last move outlives the events, and the leader that made it.
func (db *database) wantMoveRemembered(ctx context.Context, failure status.Failure, way status.Way, from, cause string) {
	db.t.Helper()
	db.awaitPastMove(ctx, failure, way, from)
	rig.Must(db.t, db.StopSidecars())
	rig.Must(db.t, db.Client.CoreV1().Events(rig.Namespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
	db.restartSidecar(ctx)
	db.awaitPastMove(ctx, failure, way, from)
	screen, err := db.Status(ctx, "pod/"+db.pod.Name)
	rig.Must(db.t, err)
	screen.Want(db.t, 0, "Last move", "Confirmed", fmt.Sprintf("off %s to %s (%s", from, db.pod.Spec.NodeName, cause))
}

func (w *world) onlyTheLeaderCounts(t *testing.T) {
	ctx := testContext(t)
	w.startDatabase(ctx, t, "counted", "node-3", addHostPath).annotatePod(ctx, "ha-sidecar.io/allow-unsafe", "true")
	standby := w.startReplica(ctx, t)
	w.MustFind(ctx, t, []string{"DeadNode:UnsafeVolume", "UnknownAnnotation"}) // a request renews a small survey
	const info = `ha_sidecar_failover_info{driver="` + rig.Driver + `",fence="detach",mode="enforce",scope="all"} 1`
	for replica, want := range map[*rig.Sidecar][]string{
		standby: {"ha_sidecar_acting 0", info},
		w.Leader(): {
			"ha_sidecar_acting 1", info, "ha_sidecar_held_nodes 0", `ha_sidecar_setup_problems{code="UnknownAnnotation"} 1`, "ha_sidecar_stateful_pods 1",
			`ha_sidecar_unprotected_pods{failure="DeadNode",reason="UnsafeVolume"} 1`,
		},
	} {
		body, err := replica.Body("/metrics")
		rig.Must(t, err)
		if got := statusGauges.FindAllString(body, -1); !slices.Equal(got, want) {
			t.Errorf("%s has the gauges %q, want %q", replica.Name, got, want)
		}
		if took, err := replica.Metric("ha_sidecar_survey_duration_seconds", ""); err != nil || (took > 0) != (replica != standby) {
			t.Errorf("the survey of %s took %v s: %v", replica.Name, took, err)
		}
	}
}

var statusGauges = regexp.MustCompile(`(?m)^ha_sidecar_(acting|failover_info|held_nodes|setup_problems|stateful_pods|unprotected_pods)\b.*`)

func (w *world) bothProgramsAgree(t *testing.T) {
	ctx := testContext(t)
	w.startDatabase(ctx, t, "both-programs", "node-3", addHostPath)
	want := w.MustFind(ctx, t, []string{"DeadNode:UnsafeVolume"}, "-A")
	program, err := rig.Program("ha-sidecar")
	rig.Must(t, err)
	cmd := exec.CommandContext(ctx, program, "status", "-A", "--address="+w.Leader().Endpoint)
	out, err := cmd.CombinedOutput()
	if got := (rig.Screen{Text: string(out), ExitCode: cmd.ProcessState.ExitCode()}); got != want {
		t.Errorf("ha-sidecar status gives %+v (%v), want %+v", got, err, want)
	}
}
