package provision

import (
	"context"
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
)

// scenario is the state of one test. Its objects are named after the test, so the test's name must be a valid
// object name, and a valid label value if the test creates a pod.
type scenario struct {
	*world
	t    *testing.T
	ctx  context.Context
	name string
	// policy is the reclaim policy for delayedClaim. nil means Delete.
	policy *v1.PersistentVolumeReclaimPolicy
}

func newScenario(t *testing.T, w *world) *scenario {
	t.Helper()
	name := strings.ToLower(strings.NewReplacer("/", "-", "_", "-", " ", "-").Replace(strings.TrimPrefix(t.Name(), "Test")))
	return &scenario{world: w, t: t, ctx: rig.Context(t, testTimeout), name: name}
}

func (s *scenario) must(err error) {
	s.t.Helper()
	rig.Must(s.t, err)
}

func (s *scenario) await(what string, done func() bool) {
	s.t.Helper()
	s.must(s.Await(s.ctx, s.name+": "+what, done))
}

// createClass creates the scenario's StorageClass.
func (s *scenario) createClass(change ...func(*storagev1.StorageClass)) *storagev1.StorageClass {
	s.t.Helper()
	class, err := s.NewClass(s.ctx, s.name, func(c *storagev1.StorageClass) {
		for _, f := range change {
			f(c)
		}
	})
	s.must(err)
	return class
}

// createClaim creates a claim of the scenario's class.
func (s *scenario) createClaim(suffix string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim, err := s.NewClaim(s.ctx, s.name+suffix, s.name, func(c *v1.PersistentVolumeClaim) {
		for _, f := range change {
			f(c)
		}
	})
	s.must(err)
	return claim
}

func (s *scenario) awaitBound(claim *v1.PersistentVolumeClaim) *v1.PersistentVolume {
	s.t.Helper()
	pv, err := s.AwaitBound(s.ctx, claim.Namespace, claim.Name)
	s.must(err)
	return pv
}

func (s *scenario) deleteClaim(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	err := s.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(s.ctx, claim.Name, metav1.DeleteOptions{})
	if !apierrors.IsNotFound(err) {
		s.must(err)
	}
}

// boundClaim creates a claim and waits until it is bound. It returns the claim as it was created.
func (s *scenario) boundClaim(suffix string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim := s.createClaim(suffix, change...)
	s.awaitBound(claim)
	return claim
}

// unprovision deletes each claim and waits until its volume is gone.
func (s *scenario) unprovision(claims ...*v1.PersistentVolumeClaim) {
	s.t.Helper()
	for _, claim := range claims {
		s.deleteClaim(claim)
		s.awaitVolumeGone(claim)
	}
}

// pvName returns the name of the claim's PersistentVolume, which is also the CSI volume name.
func pvName(claim *v1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

func (s *scenario) pv(name string) *v1.PersistentVolume {
	pv, err := s.Client.CoreV1().PersistentVolumes().Get(s.ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	s.must(err)
	return pv
}

// awaitVolumeGone waits until the claim's PersistentVolume and volume are both deleted.
func (s *scenario) awaitVolumeGone(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.await("the PersistentVolume and the volume are gone", func() bool { return s.pv(pvName(claim)) == nil && !s.volumeExists(claim) })
}

// volumeExists reports whether the driver has the volume of a claim.
func (s *scenario) volumeExists(claim *v1.PersistentVolumeClaim) bool {
	volumes, err := s.DriverVolumes(s.ctx)
	s.must(err)
	_, there := volumes[pvName(claim)]
	return there
}

// calls returns the driver calls for the claim's volume.
func (s *scenario) calls(method string, claim *v1.PersistentVolumeClaim) []simctl.Call {
	s.t.Helper()
	return s.callsTo(s.Driver, method, claim)
}

func (s *scenario) callsTo(driver *simctl.Client, method string, claim *v1.PersistentVolumeClaim) (calls []simctl.Call) {
	s.t.Helper()
	all, err := driver.Calls(s.ctx, method)
	s.must(err)
	for _, c := range all {
		if c.Name == pvName(claim) || c.Volume == volumeID(claim) {
			calls = append(calls, c)
		}
	}
	return calls
}

// awaitEvent waits for an event on the object that contains the text.
func (s *scenario) awaitEvent(object, reason, text string) {
	s.t.Helper()
	s.await(fmt.Sprintf("event %s on %s says %q", reason, object, text), func() bool {
		return s.HasEvent(object, reason, text)
	})
}
