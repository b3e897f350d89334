package plan_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

const testPatience = 20 * time.Second

// withAllFences returns a snapshot in which the classes "narrow" and "wide" have a storage fence, before the machine's.
func withAllFences(w *plantest.World) plan.Snapshot {
	ofClass := func(name string) func(*v1.PersistentVolume) bool {
		return func(pv *v1.PersistentVolume) bool { return pv.Spec.StorageClassName == name }
	}
	s := w.Snapshot()
	s.Fences = append([]volume.FenceOffer{{
		Name: "detach", Scope: volume.ScopeVolume, Patience: testPatience, Covers: ofClass("narrow"),
		Acknowledged: func(va *storagev1.VolumeAttachment) bool { return !va.Status.Attached },
		Accepts: func(va *storagev1.VolumeAttachment) error {
			if va.Annotations["unfit"] != "" {
				return errors.New("it is unfit")
			}
			return nil
		},
	}, {Scope: volume.ScopeDriver, Patience: testPatience, Covers: ofClass("wide")}}, w.Offers(nil)...)
	return s
}

// climb plans, and returns the pods that move behind a storage fence, and whether n1 is ordered off.
func climb(w *plantest.World) (moved []string, off bool) {
	d := plantest.Decide(withAllFences(w), w.Now)
	w.Memory = d.Memory
	return movedPods(d), d.Nodes["n1"].Machine == plan.SwitchMachineOff
}

func TestStorageFenceComesBeforeTheMachine(t *testing.T) {
	const lostShare = "verdict share n1 source=node"
	neighbour := func(class, pod string) []string {
		return []string{"volume more class=" + class, "attached more n1", "verdict more n1 source=node", pod}
	}
	for name, tc := range map[string]struct {
		lines      []string
		moves, off bool
		forecast   string
	}{
		"it covers the pod":            {nil, true, false, "Moves Fence"},
		"there is no power device":     {[]string{"obstacle n1"}, true, false, "Moves Fence"},
		"the class declares none":      {[]string{"volume data"}, false, true, "Moves PowerFence"},
		"the attachment is unfit":      {[]string{"attached data n1 annotation=unfit=1"}, false, true, "Moves PowerFence"},
		"unfit, and no power device":   {[]string{"attached data n1 annotation=unfit=1", "obstacle n1"}, false, false, "Blocked NoFence"},
		"a host path":                  {[]string{"pod db-0 on=n1 uses=data has=hostPath"}, false, true, "Moves PowerFence"},
		"a share that it writes":       {[]string{usesBoth, lostShare}, false, true, "Moves PowerFence"},
		"a share that it reads":        {[]string{"pod db-0 on=n1 uses=data,share:ro", lostShare}, true, false, "Moves Fence"},
		"a second volume has no fence": {neighbour("", "pod db-0 on=n1 uses=data,more"), false, true, "Moves PowerFence"},
		"its volumes have two fences":  {neighbour("wide", "pod db-0 on=n1 uses=data,more"), true, false, "Moves Fence"},
		"another pod has no fence":     {neighbour("", "pod web on=n1 uses=more"), true, true, "Moves Fence"},
		"another pod has opted out":    {neighbour("wide", "pod web on=n1 uses=more"+plantest.OptOut), true, false, "Moves Fence"},
		"the fence would cut that off": {append(neighbour("", "pod web on=n1 uses=more"+plantest.OptOut), "volume data class=wide"), false, false, "Blocked NeighbourOptedOut"},
		"another node is held":         {[]string{"node n3 held-for=x:fenced"}, true, false, "Moves Fence"},
		"too many nodes fail":          {[]string{"node n3 not-ready"}, false, false, "Blocked BreakerOpen"},
	} {
		t.Run(name, func(t *testing.T) {
			w := plantest.Hung("volume data class=narrow").Add(tc.lines...)
			pods, _ := plan.Forecast(t.Context(), withAllFences(w), w.Now, []string{"n1"})
			if got := plantest.RenderOutcome(pods[0].DeadNode); got != tc.forecast {
				t.Errorf("the forecast is %s, want %s", got, tc.forecast)
			}
			if moved, off := climb(w); slices.Contains(moved, "db-0") != tc.moves || off != tc.off {
				t.Errorf("%v move, and the machine is switched off: %t", moved, off)
			}
		})
	}
}

func TestMachineIsSwitchedOffOnlyIfTheStorageDoesNotAnswer(t *testing.T) {
	for attachment, wantOff := range map[string]bool{"attached data n1": true, "attached data n1 fenced": true, "attached data n1 fenced not-yet": false} {
		w := plantest.Hung("volume data class=narrow")
		climb(w)
		w.Now = w.Add(attachment).Now.Add(testPatience - time.Second)
		if _, off := climb(w); off {
			t.Errorf("%s: the machine is switched off within the patience", attachment)
		}
		w.Now = w.Now.Add(time.Second)
		if _, off := climb(w); off != wantOff {
			t.Errorf("%s: the machine is switched off: %t", attachment, off)
		}
	}
}

func TestPowerOffShowsTheRefusalOfAPodOnlyToItsNamespace(t *testing.T) {
	w := plantest.Hung("volume data class=narrow").Add("pod db-0 on=n1 uses=data has=hostPath")
	d := plantest.Decide(withAllFences(w), w.Now)

	for namespace, shown := range map[string]bool{"default": true, "bank": false} {
		if event := d.Answers[0].Primary().EventMessageIn(namespace, d.Nodes["n1"].Subject); strings.Contains(event, "default/db-0") != shown {
			t.Errorf("namespace %s gets: %s", namespace, event)
		}
	}
}

func TestPowerOffNamesWhatStopsTheStorageFence(t *testing.T) {
	for line, want := range map[string]string{
		"attached data n1 annotation=unfit=1": "it is unfit",
		"volume data class=other":             "",
	} {
		w := plantest.Hung("volume data class=narrow").Add(line)
		why := plantest.Decide(withAllFences(w), w.Now).Answers[0].Primary()
		if why.Reason != move.PowerOff || !strings.Contains(why.Detail, want) || strings.Contains(why.Detail, "storage fence") == (want == "") {
			t.Errorf("%s: %s: %s", line, why.Reason, why.Detail)
		}
	}
}
