package source

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// The source may request more than its size, for an expansion that never happens.
func TestCloneNeedsTheSizeOfItsSource(t *testing.T) {
	expanding := func(capacity string) func(*scene) {
		return func(s *scene) {
			s.src.Spec.Resources = storage("10Pi")
			s.src.Status.Capacity = v1.ResourceList{v1.ResourceStorage: resource.MustParse(capacity)}
			s.claim.Spec.Resources = storage("1Gi")
		}
	}
	runCases(t, clone, []resolveCase{
		{name: "expansion that cannot be had", want: "vid", change: expanding("1Gi")},
		{name: "larger than it requests", want: refused, wantErr: "the claim requests 1Gi, and PersistentVolumeClaim ns/src needs 2Gi", change: expanding("2Gi")},
	})
}

// Both sizes are given in the same unit.
func TestSizeErrorUsesOneUnit(t *testing.T) {
	runCases(t, restore, []resolveCase{
		{name: "a fraction of a byte", want: refused, wantErr: "the claim requests 102.4Mi, and VolumeSnapshot ns/snap needs 108Mi", change: func(s *scene) {
			s.claim.Spec.Resources, s.snap.Status.RestoreSize = storage("107374182400m"), new(resource.MustParse("108Mi"))
		}},
	})
}
