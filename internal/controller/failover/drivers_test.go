package failover

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const (
	ofOther  = " driver=" + otherDriver
	paused   = " annotation=" + volume.AnnotationPaused + "=upgrade"
	usesBoth = "pod db-0 on=n1 uses=data,share"
)

func TestRulesForSeveralDrivers(t *testing.T) {
	checkRules(t, twoDrivers, []rule{
		{"a volume of one driver", nil, ActionMove, nil},
		{"volumes of both", []string{usesBoth}, ActionMove, nil},
		{"nothing orders the mounts of the other volume", []string{usesBoth, "volume share" + ofOther}, ActionRefuse, []Code{CodeUnorderedMounts}},
		{"a pod without that volume", []string{"volume share" + ofOther, "pod web on=n1 uses=share"}, ActionMove, nil},
		{"the other driver attaches, and has not", []string{usesBoth, "other-driver"}, ActionWait, []Code{CodeAttachmentMissing}},
		{"both attach", []string{usesBoth, "other-driver", "attached share n1" + ofOther}, ActionMove, nil},
		{"the node has failed", []string{"node n1 not-ready"}, ActionRefuse, []Code{CodeNoFence}},
		{"the machine is off", []string{usesBoth, "node n1 off", "volume share" + ofOther}, ActionMove, []Code{CodeOutOfService}},

		{"its driver is paused", []string{"driver" + paused}, ActionRefuse, []Code{CodePaused}},
		{"another driver is paused", []string{"other-driver" + paused}, ActionMove, nil},
		{"the driver of its other volume is paused", []string{usesBoth, "other-driver attach-not-required" + paused}, ActionRefuse, []Code{CodePaused}},
		{"another CSIDriver is missing", []string{"other-driver absent"}, ActionMove, nil},
		{"the CSIDriver of its other volume is missing", []string{usesBoth, "other-driver absent"}, ActionRefuse, []Code{CodeDriverMissing, CodeAttachmentMissing}},
		{"that driver is not selected", []string{usesBoth, "other-driver absent", "policy drivers=" + testDriver}, ActionMove, nil},
		{"that driver has a sidecar", []string{usesBoth, "other-driver sidecar"}, ActionMove, nil},

		{"no other node has both drivers", []string{usesBoth, "node n2 without-other-driver", "node n3 without-driver"}, ActionRefuse, []Code{CodeNowhereToGo}},
		{"it needs only one", []string{"node n2 without-other-driver", "node n3 without-driver"}, ActionMove, nil},
	})
}

func TestSameHandleOfTwoDriversIsTwoVolumes(t *testing.T) {
	d := twoDrivers("other-driver", "volume same handle=h-data"+ofOther, "attached same n1"+ofOther, "pod web on=n1 uses=same", "verdict same everywhere").decide()
	if a, _ := answerTo(d, "data", "n1"); a.Action != ActionMove || renderClosure(a.Closure) != "pods default/db-0; volumes data" {
		t.Errorf("%s", renderDecision(d, noon))
	}
}

func TestPodWithVolumesOfTwoDriversIsMovedOnce(t *testing.T) {
	for _, node := range []string{"node n1", "node n1 off"} {
		d := twoDrivers(node, usesBoth, "verdict share n1").decide()
		a, _ := answerTo(d, "share", "n1")
		targets := a.Closure.Targets()
		if !slices.Equal(movedPods(d), []string{"db-0"}) || len(targets) != 2 || targets[0].VolumeAttachmentUID == "" || targets[1].VolumeAttachmentUID != "" {
			t.Errorf("%s: %s", node, renderDecision(d, noon))
		}
		if spent := d.Memory.Spent; len(spent) != 1 || spent[0].Pods != 1 {
			t.Errorf("%s: the rate is charged with %+v", node, spent)
		}
	}
}

func TestLimitsCountANodeOnceForAllDrivers(t *testing.T) {
	w := twoDrivers("pod web on=n1 uses=share", "verdict share n1")
	if d := w.decide(); d.Brake.Carriers != 3 || d.Brake.Limit != 1 || !slices.Equal(movedPods(d), []string{"db-0", "web"}) {
		t.Errorf("one node fails for both drivers: %s", renderDecision(d, noon))
	}
	w = twoDrivers("pod web on=n2 uses=share", "verdict share n2 source=node", "node n2 not-ready")
	wantAnswer(t, w.decide(), "data", ActionWait, CodeBreakerOpen)
}

func TestOutageOfOneDriverStopsOnlyItsOwnMoves(t *testing.T) {
	outage := []string{"pod web on=n2 uses=share", "verdict share n2", "pod api on=n3 uses=share", "verdict share n3", "node n4"}
	d := twoDrivers(outage...).decide()
	if !slices.Equal(movedPods(d), []string{"db-0"}) || !slices.Equal(d.Brake.Drivers, []string{otherDriver}) {
		t.Errorf("%s", renderDecision(d, noon))
	}
	wantAnswer(t, hung(outage...).decide(), "data", ActionWait, CodePowerOff)
	wantAnswer(t, hung(outage...).add(usesBoth, "verdict share n1 source=node").decide(), "data", ActionWait, CodeBreakerOpen)
}

func TestCSIDriverThatComesIsPausedAndGoesIsFollowed(t *testing.T) {
	w := twoDrivers("driver absent")
	run(t, w, func(_ *testing.T, r *rig) {
		r.health.set(w.listVerdicts()...)
		r.wantSent("", time.Second)
		r.wantEvents("Pod/db-0 Warning FailoverRefused: there is no CSIDriver object " + testDriver)
		r.client.Add(newWorld().driver)
		r.wantSent("data", time.Second)
		fakeapi.Edit(r.client, "", testDriver, func(d *storagev1.CSIDriver) { d.Annotations = map[string]string{volume.AnnotationPaused: "upgrade"} })
		r.awaitReconcile()
		r.wantNoTargets()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: Paused")
		fakeapi.Delete[storagev1.CSIDriver](r.client, "", testDriver)
		r.awaitReconcile()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: CSIDriverMissing")
	})
}

func TestDriverIsLeftToItsSidecarAndTakenBack(t *testing.T) {
	for _, driver := range []string{"driver", "driver absent"} {
		var sidecar atomic.Bool
		sidecar.Store(true)
		w := twoDrivers(driver)
		w.policy.Drivers = volume.ClusterDrivers(nil, func(name string) bool { return name == testDriver && sidecar.Load() })
		run(t, w, func(_ *testing.T, r *rig) {
			r.health.set(w.listVerdicts()...)
			r.wantSent("", 10*time.Minute)
			r.wantEvents()
			if w.driver == nil {
				r.client.Add(newWorld().driver)
			}
			r.wantSent("", time.Second)
			sidecar.Store(false)
			r.wantSent("data", resyncPeriod)
		})
	}
}

func TestEventsAboutAllDriversGoToTheSubject(t *testing.T) {
	w := twoDrivers("node n1 not-ready", "node n2 not-ready")
	w.subject = &v1.ObjectReference{Kind: "Lease", Name: "ours"}
	run(t, w, func(_ *testing.T, r *rig) { r.wantEvents("Lease/ours Warning FailoverBreakerOpen") })
}
