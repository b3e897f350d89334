package plan_test

import (
	"slices"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

const (
	ofOther  = " driver=" + plantest.OtherDriver
	usesBoth = "pod db-0 on=n1 uses=data,share"
)

func TestRulesForSeveralDrivers(t *testing.T) {
	checkRules(t, plantest.TwoDrivers, []rule{
		{"a volume of one driver", nil, move.Permits, nil},
		{"volumes of both", []string{usesBoth}, move.Permits, nil},
		{"nothing orders the mounts of the other volume", []string{usesBoth, "volume share" + ofOther}, move.Refuses, []move.Reason{move.UnorderedMounts}},
		{"a pod without that volume", []string{"volume share" + ofOther, "pod web on=n1 uses=share"}, move.Permits, nil},
		{"the other driver attaches, and has not", []string{usesBoth, "other-driver"}, move.Delays, []move.Reason{move.AttachmentMissing}},
		{"both attach", []string{usesBoth, "other-driver", "attached share n1" + ofOther}, move.Permits, nil},
		{"the node has failed", []string{"node n1 not-ready"}, move.Refuses, []move.Reason{move.NoFence}},
		{"the machine is off", []string{usesBoth, "node n1 off", "volume share" + ofOther}, move.Permits, []move.Reason{move.MayMove}},

		{"its driver is paused", []string{"driver" + plantest.Paused}, move.Refuses, []move.Reason{move.Paused}},
		{"another driver is paused", []string{"other-driver" + plantest.Paused}, move.Permits, nil},
		{"the driver of its other volume is paused", []string{usesBoth, "other-driver attach-not-required" + plantest.Paused}, move.Refuses, []move.Reason{move.Paused}},
		{"another CSIDriver is missing", []string{"other-driver absent"}, move.Permits, nil},
		{"the CSIDriver of its other volume is missing", []string{usesBoth, "other-driver absent"}, move.Refuses, []move.Reason{move.InconsistentObjects, move.AttachmentMissing}},
		{"that driver is not selected", []string{usesBoth, "other-driver absent", "policy drivers=" + plantest.Driver}, move.Permits, nil},
		{"that driver has a sidecar", []string{usesBoth, "other-driver sidecar"}, move.Permits, nil},

		{"no other node has both drivers", []string{usesBoth, "node n2 without-other-driver", "node n3 without-driver"}, move.Refuses, []move.Reason{move.NowhereToGo}},
		{"it needs only one", []string{"node n2 without-other-driver", "node n3 without-driver"}, move.Permits, nil},
	})
}

func TestSameHandleOfTwoDriversIsTwoVolumes(t *testing.T) {
	d := plantest.TwoDrivers("other-driver", "volume same handle=h-data"+ofOther, "attached same n1"+ofOther, "pod web on=n1 uses=same", "verdict same everywhere").Decide()
	if a, _ := answerTo(d, "data", "n1"); a.Action != move.Permits || plantest.RenderClosure(a.Closure) != "pods default/db-0; volumes data" {
		t.Errorf("%s", plantest.RenderDecision(d, plantest.Noon))
	}
}

func TestPodWithVolumesOfTwoDriversIsMovedOnce(t *testing.T) {
	for _, node := range []string{"node n1", "node n1 off"} {
		d := plantest.TwoDrivers(node, usesBoth, "verdict share n1").Decide()
		a, _ := answerTo(d, "share", "n1")
		targets := a.Closure.Targets()
		if !slices.Equal(movedPods(d), []string{"db-0"}) || len(targets) != 2 || targets[0].VolumeAttachmentUID == "" || targets[1].VolumeAttachmentUID != "" {
			t.Errorf("%s: %s", node, plantest.RenderDecision(d, plantest.Noon))
		}
		if spent := d.Memory.Spent; len(spent) != 1 || spent[0].Pods != 1 {
			t.Errorf("%s: the rate is charged with %+v", node, spent)
		}
	}
}

func TestLimitsCountANodeOnceForAllDrivers(t *testing.T) {
	w := plantest.TwoDrivers("pod web on=n1 uses=share", "verdict share n1")
	if d := w.Decide(); d.Breaker.Nodes != 3 || d.Breaker.Limit != 1 || !slices.Equal(movedPods(d), []string{"db-0", "web"}) {
		t.Errorf("one node fails for both drivers: %s", plantest.RenderDecision(d, plantest.Noon))
	}
	w = plantest.TwoDrivers("pod web on=n2 uses=share", "verdict share n2 source=node", "node n2 not-ready")
	wantAnswer(t, w.Decide(), "data", move.Delays, move.BreakerOpen)
}

func TestOutageOfOneDriverStopsOnlyItsOwnMoves(t *testing.T) {
	outage := []string{"pod web on=n2 uses=share", "verdict share n2", "pod api on=n3 uses=share", "verdict share n3", "node n4"}
	d := plantest.TwoDrivers(outage...).Decide()
	if !slices.Equal(movedPods(d), []string{"db-0"}) || !slices.Equal(d.Breaker.Drivers, []string{plantest.OtherDriver}) {
		t.Errorf("%s", plantest.RenderDecision(d, plantest.Noon))
	}
	wantAnswer(t, plantest.Hung(outage...).Decide(), "data", move.Delays, move.PowerOff)
	wantAnswer(t, plantest.Hung(outage...).Add(usesBoth, "verdict share n1 source=node").Decide(), "data", move.Delays, move.BreakerOpen)
}
