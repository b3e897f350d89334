package failover

import (
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestCSIDriverThatComesIsPausedAndGoesIsFollowed(t *testing.T) {
	w := plantest.TwoDrivers("driver absent")
	run(t, w, func(_ *testing.T, r *rig) {
		r.health.set(w.ListVerdicts()...)
		r.wantSent("", time.Second)
		r.wantEvents("Pod/db-0 Warning FailoverRefused: there is no CSIDriver object " + plantest.Driver)
		r.client.Add(plantest.New().Driver)
		r.wantSent("data", time.Second)
		fakeapi.Edit(r.client, "", plantest.Driver, func(d *storagev1.CSIDriver) { d.Annotations = map[string]string{volume.AnnotationPaused: "upgrade"} })
		r.awaitReconcile()
		r.wantNoTargets()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: Paused")
		fakeapi.Delete[storagev1.CSIDriver](r.client, "", plantest.Driver)
		r.awaitReconcile()
		r.wantEvents("Pod/db-0 Warning FailoverRefused: there is no CSIDriver object")
	})
}

func TestDriverIsLeftToItsSidecarAndTakenBack(t *testing.T) {
	for _, driver := range []string{"driver", "driver absent"} {
		var sidecar atomic.Bool
		sidecar.Store(true)
		w := plantest.TwoDrivers(driver)
		w.Policy.Drivers = volume.ClusterDrivers(nil, func(name string) bool { return name == plantest.Driver && sidecar.Load() })
		run(t, w, func(_ *testing.T, r *rig) {
			r.health.set(w.ListVerdicts()...)
			r.wantSent("", 10*time.Minute)
			r.wantEvents()
			if w.Driver == nil {
				r.client.Add(plantest.New().Driver)
			}
			r.wantSent("", time.Second)
			sidecar.Store(false)
			r.wantSent("data", plan.ResyncPeriod)
		})
	}
}

func TestEventsAboutAllDriversGoToTheSubject(t *testing.T) {
	w := plantest.TwoDrivers("node n1 not-ready", "node n2 not-ready")
	w.Subject = &v1.ObjectReference{Kind: "Lease", Name: "ours"}
	run(t, w, func(_ *testing.T, r *rig) { r.wantEvents("Lease/ours Warning FailoverBreakerOpen") })
}
