package health

import (
	"sync/atomic"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const otherDriver = "other.example.com"

func withDrivers(drivers volume.Drivers) func(*Config) {
	return func(c *Config) { c.Drivers, c.Sweeper = drivers, nil }
}

// twoDrivers adds to baseObjects a volume of another driver on n1, with the same handle.
func twoDrivers() []runtime.Object {
	pv, va := newPV("other-pv", "vol"), newVA("other-pv", "n1")
	pv.Spec.CSI.Driver, va.Spec.Attacher = otherDriver, otherDriver
	return baseObjects(pv, va, newClaim("other-pv"), newPod("q", "n1", "other-pv"), nodeWith("n1", v1.ConditionTrue))
}

func TestSameHandleOfTwoDriversHasTwoVerdicts(t *testing.T) {
	for name, fail := range map[string]func(*fixture){
		"the pod's status": func(r *fixture) { r.setPod(newPod("q", "n1", "other-pv", pathsLost)) },
		"the node monitor": func(r *fixture) {
			r.monitorReports(volume.VolumeReport{Handles: []volume.Handle{otherDriver + "^vol"}, Condition: noDevice})
		},
		"the CSINode's status": func(r *fixture) {
			fakeapi.Edit(r.client, "", "n1", func(node *storagev1.CSINode) {
				node.Status.StorageHealth = []storagev1.StorageHealth{{
					Name: otherDriver, HealthConditions: []storagev1.StorageHealthCondition{{Status: storagev1.StorageUnreachable, Reason: "FabricDown"}},
				}}
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, withDrivers(volume.ClusterDrivers(nil, nil)), twoDrivers(), func(r *fixture) {
				r.renew("n1")
				fail(r)
				r.waitRenewing(time.Minute)
				r.wantVerdicts(otherDriver + "^" + confirmedOnN1)
				r.wantEvents("inaccessible from node n1")
			})
		})
	}
}

func TestFailedNodeHasVerdictsForTheSelectedDrivers(t *testing.T) {
	for name, tc := range map[string]struct{ only, want []string }{
		"all": {nil, []string{otherDriver + "^" + confirmedOnN1, driver + "^" + confirmedOnN1}},
		"one": {[]string{driver}, []string{driver + "^" + confirmedOnN1}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, withDrivers(volume.ClusterDrivers(tc.only, nil)), twoDrivers(), func(r *fixture) {
				r.sleep(time.Minute)
				r.setReady("n1", v1.ConditionUnknown)
				r.wantVerdicts(tc.want...)
			})
		})
	}
}

// The status belongs to the driver's own health monitor, and no sweep here would ever end its conditions.
func TestClaimStatusIsNeitherBelievedNorWrittenForSeveralDrivers(t *testing.T) {
	claim := newClaim("pv")
	claim.Status.HealthStatus = &v1.VolumeHealthStatus{HealthConditions: []v1.VolumeHealthCondition{{Status: "Inaccessible", Reason: "ArrayDown"}}}
	objects := []runtime.Object{newPV("pv", "vol"), claim, newPod("p", "n1", "pv", pathsLost), newLease("n1", t0)}
	run(t, withDrivers(volume.ClusterDrivers(nil, nil)), objects, func(r *fixture) {
		r.waitIntervals(5)
		r.wantVerdicts(driver + "^" + confirmedOnN1)
		if n := r.patches(); n != 0 {
			t.Errorf("%d writes", n)
		}
	})
}

func TestNothingIsWrittenAboutAVolumeWhileItsDriverHasASidecar(t *testing.T) {
	var gone atomic.Bool
	drivers := volume.ClusterDrivers(nil, func(name string) bool { return name == driver && !gone.Load() })
	run(t, withDrivers(drivers), twoDrivers(), func(r *fixture) {
		r.setPod(newPod("p", "n1", "pv", pathsLost))
		r.waitIntervals(1)
		fakeapi.Delete[v1.Pod](r.client, "default", "p")
		fakeapi.Delete[storagev1.VolumeAttachment](r.client, "", "va-pv-n1")
		r.waitIntervals(2)
		r.wantVerdicts(driver + "^" + suspectOnN1)
		r.wantEvents()
		if got := r.failedNodes("pv"); got != "" {
			t.Errorf("failed nodes %q beside the sidecar", got)
		}
		gone.Store(true)
		r.waitIntervals(2)
		if got := r.failedNodes("pv"); got != "n1" {
			t.Errorf("failed nodes %q without the sidecar, want n1", got)
		}
	})
}
