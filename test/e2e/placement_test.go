package e2e

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// Three replicas with anti-affinity run on three nodes. The one whose volume fails is not moved, and no
// move is announced, until another replica frees a node.
func TestFoundB1_UnschedulableReplicaIsNotMoved(t *testing.T) {
	w := ownWorld(t, rig.Config{Nodes: 3, Replicas: 1, Values: quickValues, SidecarArgs: quickArgs})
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

	db.restartSidecar(testContext(t), "--failover-mode=enforce", "--fence=unpublish")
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
