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

// scene is the state of one test. Its objects are named after the test, so the test's name must be a valid
// object name, and a valid label value if the test creates a pod.
type scene struct {
	*world
	t    *testing.T
	ctx  context.Context
	name string
	// policy is the reclaim policy for delayedClaim. nil means Delete.
	policy *v1.PersistentVolumeReclaimPolicy
}

func newScene(t *testing.T, w *world) *scene {
	t.Helper()
	name := strings.ToLower(strings.NewReplacer("/", "-", "_", "-", " ", "-").Replace(strings.TrimPrefix(t.Name(), "Test")))
	return &scene{world: w, t: t, ctx: rig.Context(t, caseBound), name: name}
}

func (s *scene) must(err error) {
	s.t.Helper()
	rig.Must(s.t, err)
}

func (s *scene) await(what string, done func() bool) {
	s.t.Helper()
	s.must(s.Await(s.ctx, s.name+": "+what, done))
}

// class creates the scenario's StorageClass.
func (s *scene) class(change ...func(*storagev1.StorageClass)) *storagev1.StorageClass {
	s.t.Helper()
	class, err := s.NewClass(s.ctx, s.name, func(c *storagev1.StorageClass) {
		for _, f := range change {
			f(c)
		}
	})
	s.must(err)
	return class
}

// claim creates a claim of the scenario's class.
func (s *scene) claim(suffix string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim, err := s.NewClaim(s.ctx, s.name+suffix, s.name, func(c *v1.PersistentVolumeClaim) {
		for _, f := range change {
			f(c)
		}
	})
	s.must(err)
	return claim
}

func (s *scene) bound(claim *v1.PersistentVolumeClaim) *v1.PersistentVolume {
	s.t.Helper()
	pv, err := s.AwaitBound(s.ctx, claim.Namespace, claim.Name)
	s.must(err)
	return pv
}

func (s *scene) deleteClaim(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	err := s.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(s.ctx, claim.Name, metav1.DeleteOptions{})
	if !apierrors.IsNotFound(err) {
		s.must(err)
	}
}

// boundClaim creates a claim and waits until it is bound. It returns the claim as it was created.
func (s *scene) boundClaim(suffix string, change ...func(*v1.PersistentVolumeClaim)) *v1.PersistentVolumeClaim {
	s.t.Helper()
	claim := s.claim(suffix, change...)
	s.bound(claim)
	return claim
}

// unprovision deletes each claim and waits until its volume is gone.
func (s *scene) unprovision(claims ...*v1.PersistentVolumeClaim) {
	s.t.Helper()
	for _, claim := range claims {
		s.deleteClaim(claim)
		s.gone(claim)
	}
}

// pvName returns the name of the claim's PersistentVolume, which is also the CSI volume name.
func pvName(claim *v1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

func (s *scene) pv(name string) *v1.PersistentVolume {
	pv, err := s.Client.CoreV1().PersistentVolumes().Get(s.ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	s.must(err)
	return pv
}

// gone waits until the claim's PersistentVolume and volume are both deleted.
func (s *scene) gone(claim *v1.PersistentVolumeClaim) {
	s.t.Helper()
	s.await("the PersistentVolume and the volume are gone", func() bool { return s.pv(pvName(claim)) == nil && !s.exists(claim) })
}

// exists reports whether the driver has the volume of a claim.
func (s *scene) exists(claim *v1.PersistentVolumeClaim) bool {
	volumes, err := s.DriverVolumes(s.ctx)
	s.must(err)
	_, there := volumes[pvName(claim)]
	return there
}

// calls returns the driver calls for the claim's volume.
func (s *scene) calls(method string, claim *v1.PersistentVolumeClaim) []simctl.Call {
	s.t.Helper()
	return s.callsTo(s.Driver, method, claim)
}

func (s *scene) callsTo(driver *simctl.Client, method string, claim *v1.PersistentVolumeClaim) (calls []simctl.Call) {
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

// told waits for an event on the object that contains the text.
func (s *scene) told(object, reason, text string) {
	s.t.Helper()
	s.await(fmt.Sprintf("event %s on %s says %q", reason, object, text), func() bool {
		return s.HasEvent(object, reason, text)
	})
}
