package provision

import (
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"github.com/ha-sidecar/ha-sidecar/test/rig"
)

// createSnapshot creates the scenario's snapshot from a bound claim.
func (s *scenario) createSnapshot(of *v1.PersistentVolumeClaim, driver string) {
	s.t.Helper()
	s.must(s.NewSnapshot(s.ctx, s.name, volumeID(of), driver))
}

// fromSnapshot sets a claim's data source to the scenario's snapshot.
func (s *scenario) fromSnapshot(c *v1.PersistentVolumeClaim) { rig.FromSnapshot(s.name)(c) }

func (s *scenario) snapshots() dynamic.ResourceInterface {
	return s.Dynamic.Resource(rig.VolumeSnapshots).Namespace(rig.Namespace)
}

// getSnapshot returns the scenario's VolumeSnapshot, or nil.
func (s *scenario) getSnapshot() *unstructured.Unstructured {
	s.t.Helper()
	found, err := s.snapshots().Get(s.ctx, s.name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	s.must(err)
	return found
}

func (s *scenario) deleteSnapshot() {
	s.t.Helper()
	s.must(s.snapshots().Delete(s.ctx, s.name, metav1.DeleteOptions{}))
}

func (s *scenario) awaitSnapshotGone() {
	s.t.Helper()
	s.await("the VolumeSnapshot is gone", func() bool { return s.getSnapshot() == nil })
}
