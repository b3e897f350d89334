package failover

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestStallIsShownOnThePod(t *testing.T) {
	run(t, plantest.Cluster("volume data class=san", "class san"+plantest.StallTimeoutIs+"3m"), func(t *testing.T, r *rig) {
		v := fails("data", "n1")
		v.Stalled, v.Since = true, time.Now()
		r.health.set(v)
		r.awaitReconcile()
		if got := r.events.drain(); len(got) != 1 || !strings.Contains(got[0], "Pod/db-0 Warning FailoverDelayed") || !strings.Contains(got[0], "3m0s") {
			t.Errorf("events %q", got)
		}
		r.wantSent("", 179*time.Second)
		r.wantSent("data", 2*time.Second)
	})
}

func TestInvalidStallTimeoutIsReportedWhenItIsSet(t *testing.T) {
	run(t, plantest.Cluster("class san"+plantest.StallTimeoutIs+"never"), func(t *testing.T, r *rig) {
		for _, value := range []string{"120", "120", "120s"} {
			fakeapi.Edit(r.client, "default", "db-0", func(pod *v1.Pod) { metav1.SetMetaDataAnnotation(&pod.ObjectMeta, volume.AnnotationStallTimeout, value) })
			fakeapi.Edit(r.client, "", "san", func(class *storagev1.StorageClass) { class.Labels = map[string]string{"edited": value} })
			r.awaitReconcile()
		}
		want := []string{
			`StorageClass/san Warning InvalidAnnotation: Annotation ha-sidecar.io/stall-timeout="never"`,
			`Pod/db-0 Warning InvalidAnnotation: Annotation ha-sidecar.io/stall-timeout="120"`,
		}
		if got := r.events.drain(); !slices.EqualFunc(got, want, strings.HasPrefix) {
			t.Errorf("events %q, want %q", got, want)
		}
	})
}
