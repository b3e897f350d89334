package fencetest

import (
	"errors"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestNodeGetsNoVolumeFromBeforeTheFenceUntilItHasUnmounted(t *testing.T) {
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "scratch"}}
	pv.Spec.CSI = &v1.CSIPersistentVolumeSource{Driver: "d", VolumeHandle: "h"}
	attachment := func(name string, attached bool) *storagev1.VolumeAttachment {
		va := &storagev1.VolumeAttachment{ObjectMeta: metav1.ObjectMeta{Name: name, Finalizers: []string{"external-attacher/d"}}}
		va.Spec.Attacher, va.Spec.NodeName, va.Spec.Source.PersistentVolumeName, va.Status.Attached = "d", "n1", &name, attached
		return va
	}
	for want, c := range map[string]struct{ inForce, otherIsAttached bool }{
		"not in force": {false, true}, "other may still be attached": {true, false}, "acknowledge the detach": {true, true},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			wantError(t, w.createRecord(t.Context(), namespace), "")
			w.record.Node = "n1"
			w.api.Add(attachment("scratch", true), attachment("other", c.otherIsAttached))
			w.editNode(func(n *v1.Node) { n.Status.VolumesInUse = []v1.UniqueVolumeName{volume.UniqueName("d", "h")} })
			w.api.PrependReactor("create", "volumeattachments", func(clienttesting.Action) (bool, runtime.Object, error) {
				if c.inForce {
					return true, nil, errors.New(w.record.denialMarker())
				}
				return true, attachment("probe", false), nil
			})
			wantError(t, w.setFence(t.Context(), pv), want)
			wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "volumesInUse")
			if len(fakeapi.List[admissionv1.ValidatingAdmissionPolicyBinding](w.api)) != 1 || len(fakeapi.Get[v1.Node](w.api, "", "n1").Spec.Taints) != 1 {
				t.Error("the node is open under its mount")
			}
			w.editNode(func(n *v1.Node) { n.Status.VolumesInUse = nil })
			wantError(t, w.nextRun().cleanUpEarlier(t.Context()), "")
			if len(fakeapi.List[admissionv1.ValidatingAdmissionPolicyBinding](w.api)) != 0 || len(fakeapi.Get[v1.Node](w.api, "", "n1").Spec.Taints) != 0 {
				t.Error("the node stays closed")
			}
		})
	}
}
