package health

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// There are more pods than reads may run at a time.
func TestPodsThatFailTogetherAreEachJudgedByTheirLiveStatus(t *testing.T) {
	const many = 2 * maxReads
	objects := []runtime.Object{newLease("n1", t0), newCSINode("n1")}
	for i := range many {
		name := fmt.Sprint("v", i)
		objects = append(objects, newPV(name, volume.Handle(name)), newClaim(name), newPod(name, "n1", name, pathsLost), newVA(name, "n1"))
	}
	run(t, func(c *Config) { c.Recorder = nil }, objects, func(r *fixture) {
		r.react("get", "pods", func(action clienttesting.Action) (bool, runtime.Object, error) {
			name := action.(clienttesting.GetAction).GetName()
			pod := newPod(name, "n1", name, pathsLost)
			switch name {
			case "v0":
				return true, nil, apierrors.NewNotFound(v1.Resource("pods"), name)
			case "v1":
				pod.UID = "another"
			case "v2":
				pod = newPod(name, "n1", name)
			}
			return true, pod, nil
		})
		r.waitRenewing(DefaultConfirmAfter)
		confirmed := 0
		for _, v := range r.monitor.Verdicts() {
			switch {
			case !v.Confirmed:
			case v.Key.Handle == "v0" || v.Key.Handle == "v1" || v.Key.Handle == "v2":
				t.Errorf("%s is confirmed, and its pod does not report it", v.Key.Handle)
			default:
				confirmed++
			}
		}
		if confirmed != many-3 {
			t.Errorf("%d are confirmed, want %d", confirmed, many-3)
		}
	})
}
