package health

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// heldFor holds a node for volume "vol" since boot-1, and sets the node's current boot.
func heldFor(t *testing.T, fenced bool, boot string) func(*v1.Node) {
	t.Helper()
	value, err := volume.HoldRecord{
		Time: metav1.Now(), BootID: "boot-1", Volumes: []volume.HeldVolume{{PV: "pv", Handle: "vol", Fenced: fenced}},
	}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return func(node *v1.Node) {
		node.Annotations, node.Status.NodeInfo.BootID = map[string]string{volume.HoldKey(driver): value}, boot
	}
}

// Only the kubelet stops, so the node monitor sees the fence take effect. The kubelet is then started
// again and unmounts the volume, or the node is rebooted.
func TestErrorsOfAFencedVolumeDoNotCountAgainstTheNode(t *testing.T) {
	for _, boot := range []string{"boot-1", "boot-2"} {
		run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
			r.monitorReports()
			r.sleep(time.Minute)
			r.setReady("n1", v1.ConditionUnknown)
			fakeapi.Edit(r.client, "", "n1", heldFor(t, true, "boot-1"))
			r.flush()
			r.monitorReports(volFails)
			fakeapi.Delete[v1.Pod](r.client, "default", "p")
			fakeapi.Delete[storagev1.VolumeAttachment](r.client, "", "va-pv-n1")
			r.flush()

			r.renew("n1")
			r.setReady("n1", v1.ConditionTrue)
			fakeapi.Edit(r.client, "", "n1", heldFor(t, boot == "boot-1", boot))
			r.flush()
			r.confirmReport(volFails)
			r.monitorReports()
			if !r.monitor.Recovered("vol", "n1") {
				t.Errorf("in %s the verdicts are %q", boot, r.verdicts())
			}
		})
	}
}

// A network fence also cuts off the pods that stay.
func TestErrorsOfAFencedVolumeCountWhileAPodUsesIt(t *testing.T) {
	for _, terminating := range []bool{false, true} {
		run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
			want := []string{confirmedOnN1}
			if terminating {
				fakeapi.Edit(r.client, "default", "p", func(p *v1.Pod) {
					p.DeletionTimestamp, p.DeletionGracePeriodSeconds = new(metav1.Now()), new(int64(30))
				})
				want = nil
			}
			fakeapi.Edit(r.client, "", "n1", heldFor(t, true, "boot-1"))
			r.flush()
			r.confirmReport(volFails)
			r.wantVerdicts(want...)
		})
	}
}

func TestErrorsOnAHeldNodeCountWithoutAFence(t *testing.T) {
	for _, boot := range []string{"boot-1", "boot-2"} {
		run(t, nil, baseObjects(nodeWith("n1", v1.ConditionTrue)), func(r *fixture) {
			fakeapi.Edit(r.client, "", "n1", heldFor(t, false, boot))
			r.confirmReport(volFails)
			r.wantVerdicts(confirmedOnN1)
		})
	}
}

// The hold of a fenced volume lasts until the node is clean, so it needs no suspicion.
func TestNewLeaderDoesNotSuspectAFencedOrRebootedNode(t *testing.T) {
	for name, tc := range map[string]struct {
		hold      func(*v1.Node)
		recovered bool
	}{
		"fenced":   {heldFor(t, true, "boot-1"), true},
		"rebooted": {heldFor(t, false, "boot-2"), true},
		"neither":  {heldFor(t, false, "boot-1"), false},
	} {
		node := nodeWith("n1", v1.ConditionTrue)
		tc.hold(node)
		run(t, nil, []runtime.Object{newPV("pv", "vol"), newClaim("pv"), node}, func(r *fixture) {
			if got := r.monitor.Recovered("vol", "n1"); got != tc.recovered {
				t.Errorf("%s: recovered %v, want %v", name, got, tc.recovered)
			}
		})
	}
}
