package fencetest

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// The driver puts every new volume on backend a.
func TestEachSortOfTheClassIsTried(t *testing.T) {
	for name, c := range map[string]struct {
		backend string
		second  shape
		want    []shape
		code    int
	}{
		"all alike":       {"a", shape{block: true}, []shape{{}}, 0},
		"a share":         {"a", shape{shared: true}, []shape{{}, {shared: true}}, 0},
		"a shared device": {"a", shape{shared: true, block: true}, []shape{{}, {shared: true, block: true}}, 0},
		"another backend": {"b", shape{}, []shape{{}}, scratch.ExitInconclusive},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			provision := func(name, backend string, s shape) *v1.PersistentVolume {
				w.shape = s
				claim, pv := w.newClaim().Spec, &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}}
				pv.Spec.StorageClassName, pv.Spec.AccessModes, pv.Spec.VolumeMode = w.class.Name, claim.AccessModes, claim.VolumeMode
				pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: w.class.Provisioner, VolumeAttributes: map[string]string{"backendUUID": backend}}
				return pv
			}
			w.api.Add(provision("first", "a", shape{}), provision("second", c.backend, c.second))
			var tried []shape
			code, err := w.testSorts(t.Context(), func(s shape) (int, error) {
				tried, w.seen = append(tried, s), passing()
				w.seen.sort = classfence.SortOf(provision("scratch", "a", s))
				return 0, nil
			})
			if err != nil || code != c.code || !slices.Equal(tried, c.want) {
				t.Errorf("%s: tried %v, with the code %d and the error %v", name, tried, code, err)
			}
		})
	}
}

func TestFailureOfAReleaseEndsInAClassWithOnlyShares(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		share := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "share"}}
		share.Spec.StorageClassName, share.Spec.AccessModes = w.class.Name, []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
		share.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: w.class.Provisioner}
		w.api.Add(share, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: classfence.ResultsConfigMap}, Data: map[string]string{
			classfence.ResultKey(w.class, w.kind): `{"version":1,"class":"fast","outcome":"Failed"}`,
		}})
		code, err := w.testSorts(t.Context(), func(s shape) (int, error) {
			w.seen = passing()
			w.seen.sort = classfence.Sort{Shared: s.shared, Share: true}
			return 0, w.store(t.Context())
		})
		wantError(t, err, "")
		results, err := classfence.ReadResults(t.Context(), w.configMaps())
		wantError(t, err, "")
		if got := results.Of(classfence.Subject{Class: w.class, Kind: w.kind}, classfence.SortOf(share)); code != 0 || got.Outcome != classfence.Passed {
			t.Errorf("the code is %d, and the share has %+v", code, got)
		}
	})
}
