package attach

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// nodeUsingVolume returns a change that makes a node use the volume h-a.
func nodeUsingVolume(ready v1.ConditionStatus, taints ...v1.Taint) func(*fixture) {
	return func(r *fixture) {
		fakeapi.Edit(r.api, "", "n1", func(node *v1.Node) {
			node.Spec.Taints = taints
			node.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}}
			node.Status.VolumesInUse = []v1.UniqueVolumeName{volume.UniqueName(testDriver, "h-a")}
		})
	}
}

func TestUnpublishSaysWhatIsKnownAboutTheNode(t *testing.T) {
	outOfService := v1.Taint{Key: v1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: v1.TaintEffectNoExecute}
	ofOtherBoot := v1.Taint{Key: v1.TaintNodeOutOfService, Value: volume.PowerTaintValue("other"), Effect: v1.TaintEffectNoExecute}
	mayBeSuspended := v1.Taint{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: v1.TaintEffectNoSchedule}

	for _, c := range []struct {
		name   string
		change func(*fixture)
		fences bool
		want   csi.ControllerUnpublishVolumeRequest_Reason
	}{
		{name: "unmounted", change: func(*fixture) {}, want: reasonUnmounted},
		{name: "in use", change: nodeUsingVolume(v1.ConditionTrue), want: reasonMayStillWrite},
		{name: "silent", change: nodeUsingVolume(v1.ConditionUnknown), want: reasonMayStillWrite},
		{name: "silent and declared off", change: nodeUsingVolume(v1.ConditionUnknown, outOfService), want: reasonMachineIsOff},
		{name: "declared off but Ready", change: nodeUsingVolume(v1.ConditionTrue, outOfService), want: reasonMayStillWrite},
		{name: "declared off but reporting", change: nodeUsingVolume(v1.ConditionFalse, outOfService), want: reasonMayStillWrite},
		{name: "another boot was off", change: nodeUsingVolume(v1.ConditionUnknown, ofOtherBoot), want: reasonMayStillWrite},
		{name: "perhaps suspended", change: nodeUsingVolume(v1.ConditionUnknown, mayBeSuspended), want: reasonMayStillWrite},
		{name: "deleted", change: func(r *fixture) { fakeapi.Delete[v1.Node](r.api, "", "n1") }, want: reasonMayStillWrite},
		{name: "another machine", change: func(r *fixture) { r.setNodeID("n1", "id-new") }, want: reasonMayStillWrite},
		{name: "fenced", change: func(*fixture) {}, fences: true, want: reasonMayStillWrite},
		{name: "fenced and declared off", change: nodeUsingVolume(v1.ConditionUnknown, outOfService), fences: true, want: reasonMachineIsOff},
		{name: "registered again", want: reasonMayStillWrite, change: func(r *fixture) {
			fakeapi.Edit(r.api, "", "n1", func(node *v1.Node) { node.CreationTimestamp = metav1.NewTime(time.Now().Add(time.Second)) })
		}},
		{name: "declared off but unreadable", want: reasonMayStillWrite, change: func(r *fixture) {
			nodeUsingVolume(v1.ConditionUnknown, outOfService)(r)
			r.api.PrependReactor("get", "nodes", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("away") })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
			r.test(t, func(t *testing.T) {
				r.mustAttach(t, "va", "a", "n1")
				c.change(r)
				r.advance(time.Second)

				if c.fences {
					r.addFenceRecord("va")
					r.mustFence(t, "va")
				} else {
					r.mustDetach(t, "va")
				}

				got := r.driver.reasons
				if len(got) == 0 || slices.Contains(got, csi.ControllerUnpublishVolumeRequest_UNKNOWN) || got[0] != c.want {
					t.Errorf("the reasons are %v, want %v", got, c.want)
				}
			})
		})
	}
}
