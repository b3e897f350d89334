package failover

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

const lastMoveGauge = "ha_sidecar_last_move_timestamp_seconds"

// wantGauge compares the series of a gauge, by the value of its only label.
func (r *rig) wantGauge(name string, want map[string]int64) {
	r.t.Helper()
	synctest.Wait()
	families, err := r.registry.Gather()
	if err != nil {
		r.t.Fatal(err)
	}

	got := map[string]int64{}
	for _, family := range families {
		if family.GetName() != name {
			continue
		}
		for _, series := range family.GetMetric() {
			var label string
			for _, pair := range series.GetLabel() {
				label = pair.GetValue()
			}
			got[label] = int64(series.GetGauge().GetValue())
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		r.t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}

// addMovedVolume adds a volume of a claim in the namespace, with the record of a move.
func (r *rig) addMovedVolume(name, driver, namespace string, ended time.Time) {
	record := fmt.Sprintf(`{"from":"n1","ended":%q}`, ended.Format(time.RFC3339))
	r.client.Add(&v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{status.AnnotationLastMove: record}},
		Spec: v1.PersistentVolumeSpec{
			ClaimRef:               &v1.ObjectReference{Namespace: namespace, Name: name},
			PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: name}},
		},
	})
}

func TestNodeIsDownAfterTheBreakerHasStoppedCountingIt(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		r.wantGauge("ha_sidecar_nodes_down", map[string]int64{"": 0})

		fakeapi.Edit(r.client, "", "n3", func(node *v1.Node) {
			node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionUnknown, LastTransitionTime: metav1.Now()}}
		})
		synctest.Sleep(time.Hour)

		r.wantGauge("ha_sidecar_failover_failing_nodes", map[string]int64{"": 0})
		r.wantGauge("ha_sidecar_nodes_down", map[string]int64{"": 1})
	})
}

func TestLastMoveOfEachNamespaceShowsForAnHour(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		now := time.Now()
		earlier := now.Add(-40 * time.Minute)
		r.addMovedVolume("a", plantest.Driver, "shop", now)
		r.addMovedVolume("b", plantest.Driver, "shop", earlier)
		r.addMovedVolume("c", plantest.Driver, "mail", earlier)
		r.wantGauge(lastMoveGauge, map[string]int64{"shop": now.Unix(), "mail": earlier.Unix()})

		synctest.Sleep(30 * time.Minute)
		r.wantGauge(lastMoveGauge, map[string]int64{"shop": now.Unix()})
	})
}

func TestMoveByAnotherInstallationIsNotShown(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		r.addMovedVolume("a", "other.example.com", "shop", time.Now())
		r.wantGauge(lastMoveGauge, map[string]int64{})
	})
}

func TestOnlyTheNamespacesWithTheOldestMovesAreNamed(t *testing.T) {
	run(t, plantest.Cluster(), func(_ *testing.T, r *rig) {
		const unnamed = 5
		now := time.Now()
		want := map[string]int64{"_other": now.Unix()}
		for age := range maxMovedNamespaces + unnamed {
			namespace := fmt.Sprint("ns-", age)
			ended := now.Add(-time.Duration(age) * time.Second)
			r.addMovedVolume(namespace, plantest.Driver, namespace, ended)
			if age >= unnamed {
				want[namespace] = ended.Unix()
			}
		}
		r.wantGauge(lastMoveGauge, want)
	})
}
