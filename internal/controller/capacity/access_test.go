package capacity

import (
	"fmt"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// The driver is not polled in vain, one report names the permission, and granting it is enough to recover.
func TestForbiddenCreateIsReportedOnceAndRecovers(t *testing.T) {
	bubble(t, func(r *fixture) {
		var zones, want []string
		for i := range 200 {
			zones = append(zones, fmt.Sprintf("zone=%d", i))
			want = append(want, fmt.Sprintf("zone=%d c 0", i))
		}
		r.segments.set(nil, zones...)
		r.class("c", nil)
		r.setFault(refuse(forbidden(), "create"))
		r.start()
		r.advance(10 * time.Minute)
		r.expectReports("may not create csistoragecapacities of storage.k8s.io in namespace storage: grant get, list, watch")
		r.expect()
		r.expectMetric("ha_sidecar_capacity_refused{verb=create}", 1)
		if n := r.driver.totalCalls(); n > 20 {
			t.Errorf("the driver was asked %d times for what cannot be written", n)
		}
		r.setFault(nil)
		r.advance(2 * time.Minute)
		r.expectReports("may not create", "<nil>")
		r.expect(want...)
		r.expectMetric("ha_sidecar_capacity_refused{verb=create}", 0)
	})
}

func TestForbiddenDeleteBlocksNothingElse(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.add(object("zone=gone", "c", driverName, ManagedByCentral))
		r.add(object("zone=a", "c", driverName, ManagedByCentral))
		r.add(object("zone=a", "c", driverName, ManagedByCentral))
		r.setFault(refuse(forbidden(), "delete"))
		r.driver.available["zone=a"] = 5
		r.start()
		r.advance(5 * time.Minute)
		r.expectReports("may not delete")
		r.expect("zone=a c 1", "zone=a c 5", "zone=gone c 1")
		r.expectMetric("csistoragecapacities_obsolete", 2)
		r.setFault(nil)
		r.advance(5 * time.Minute)
		r.expectReports("may not delete", "<nil>")
		r.expect("zone=a c 5")
		r.expectMetric("csistoragecapacities_obsolete", 0)
	})
}

func TestAMissingPermissionToPatch(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.start()
		r.setFault(refuse(forbidden(), "patch"))
		r.driver.set(func(d *fakeDriver) { d.available["zone=a"] = 5 })
		r.advance(5 * time.Minute)
		r.expectReports("may not patch")
		r.setFault(nil)
		r.advance(5 * time.Minute)
		r.expectReports("may not patch", "<nil>")
		r.expect("zone=a c 5")
	})
}

// An object may already exist, so none is created before a successful list.
func TestWithoutAListNothingIsDone(t *testing.T) {
	for name, test := range map[string]struct {
		err     error
		message string
	}{
		"forbidden":       {forbidden(), "may not list"},
		"an old server":   {apierrors.NewNotFound(capacities, ""), "does not know CSIStorageCapacity of storage.k8s.io/v1"},
		"a passing fault": {apierrors.NewInternalError(errDriver), ""},
	} {
		t.Run(name, func(t *testing.T) {
			withItems(t, "zone=a", func(r *fixture) {
				r.setFault(refuse(test.err, "list"))
				r.start()
				r.advance(10 * time.Minute)
				want := []string{}
				if test.message != "" {
					want = append(want, test.message)
				}
				r.expectReports(want...)
				r.expect()
				if n := r.driver.totalCalls(); n > 0 {
					t.Errorf("the driver was asked %d times", n)
				}
				r.setFault(nil)
				r.advance(2 * time.Minute)
				if test.message != "" {
					want = append(want, "<nil>")
				}
				r.expectReports(want...)
				r.expect("zone=a c 0")
			})
		})
	}
}

func TestMissingNamespaceIsReported(t *testing.T) {
	withItems(t, "zone=a", func(r *fixture) {
		r.setFault(refuse(apierrors.NewNotFound(capacities, ""), "create"))
		r.start()
		r.advance(5 * time.Minute)
		r.expectReports("there is no namespace storage")
		r.setFault(nil)
		r.advance(5 * time.Minute)
		r.expect("zone=a c 0")
	})
}
