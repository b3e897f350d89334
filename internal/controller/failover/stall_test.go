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
)

const stallTimeoutIs = " annotation=" + volume.AnnotationStallTimeout + "="

func TestStallIsActedOnAfterItsTimeout(t *testing.T) {
	const pod, class = "pod db-0 on=n1 uses=data", "class san"
	for name, tc := range map[string]struct {
		lines []string
		want  time.Duration
	}{
		"by default":                 {nil, 2 * time.Minute},
		"of the class":               {[]string{class + stallTimeoutIs + "10m"}, 10 * time.Minute},
		"of the pod, over the class": {[]string{class + stallTimeoutIs + "10m", pod + stallTimeoutIs + "_30S_"}, 30 * time.Second},
		"the longest of two pods":    {[]string{pod + stallTimeoutIs + "30s", "pod db-1 on=n1 uses=data" + stallTimeoutIs + "5m"}, 5 * time.Minute},
		"without a pod":              {[]string{class + stallTimeoutIs + "10m", "remove pod db-0"}, 10 * time.Minute},
		"of the class, if the pod's is invalid": {
			[]string{class + stallTimeoutIs + "10m", pod + stallTimeoutIs + "30"}, 10 * time.Minute,
		},
		"by default, if the class's is invalid": {[]string{class + stallTimeoutIs + "-1s"}, 2 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			w := cluster("volume data class=san", "verdict data n1 stalled age=0s").add(tc.lines...)
			w.decide()
			w.now = noon.Add(tc.want - time.Second)
			d := w.decide()
			wantAnswer(t, d, "data", ActionWait, CodeStalled)
			if w.now = w.now.Add(time.Second); !d.Look.Equal(w.now) {
				t.Errorf("the next decision is at %v, want %v", d.Look, w.now)
			}
			wantAnswer(t, w.decide(), "data", ActionMove)
		})
	}
}

func TestStallTimeoutOfZeroDoesNotWait(t *testing.T) {
	wantAnswer(t, cluster("verdict data n1 stalled", "pod db-0 on=n1 uses=data"+stallTimeoutIs+"0").decide(), "data", ActionMove)
}

// Only the first answer about a closure is sent, and here that is the one about the stall.
func TestErrorMovesAPodWhoseOtherVolumeStalls(t *testing.T) {
	d := cluster("volume log", "attached log n1", "pod db-0 on=n1 uses=data,log", "verdict data n1 stalled", "verdict log n1").decide()
	if !slices.ContainsFunc(d.Answers, func(a Answer) bool { return a.Lead && a.Action == ActionMove }) {
		t.Errorf("nothing is sent: %+v", d.Answers)
	}
}

func TestNewLeaderContinuesTheMoveOfAStalledVolume(t *testing.T) {
	for pv, want := range map[string]Action{"data": ActionMove, "other": ActionWait} {
		hold := ` annotation=` + volume.HoldKey(testDriver) + `={"volumes":[{"pv":"` + pv + `"}]}`
		wantAnswer(t, cluster("node n1 held"+hold, "verdict data n1 stalled").decide(), "data", want)
	}
}

// An array's takeover stalls all nodes, and their monitors report it one after the other.
func TestStallOfManyNodes(t *testing.T) {
	takeover := func() *world {
		w := cluster("verdict data n1 stalled age=20s", "volume b", "pod b-0 on=n2 uses=b", "attached b n2", "verdict b n2 stalled age=10s")
		if d := w.decide(); d.Brake.Open || len(movedFrom(d)) > 0 {
			t.Fatalf("the breaker is %s, and pods leave %v", d.Brake.State, movedFrom(d))
		}
		return w
	}
	t.Run("delays no later failover if it ends in time", func(t *testing.T) {
		wantAnswer(t, takeover().add("remove verdict b n2", "verdict data n1").decide(), "data", ActionMove)
	})
	t.Run("is a mass failure if it lasts", func(t *testing.T) {
		w := takeover()
		w.now = w.now.Add(100 * time.Second)
		wantAnswer(t, w.decide(), "data", ActionWait, CodeStormSuspected)
		w.now = w.now.Add(10 * time.Second)
		wantAnswer(t, w.decide(), "data", ActionWait, CodeBreakerOpen)
	})
	t.Run("is not the failure of the node that sees an error first", func(t *testing.T) {
		wantAnswer(t, takeover().add("verdict data n1").decide(), "data", ActionWait, CodeStormSuspected)
	})
}

func TestStallIsShownOnThePod(t *testing.T) {
	run(t, cluster("volume data class=san", "class san"+stallTimeoutIs+"3m"), func(t *testing.T, r *rig) {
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
	run(t, cluster("class san"+stallTimeoutIs+"never"), func(t *testing.T, r *rig) {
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
