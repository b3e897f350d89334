package resizer

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

var refusedByNode = state{Request: 4, Allocated: 4, Volume: 4, PreResize: 1, Step: nodeInfeasible, Conditions: nodeError}

// refuseOnNode is the kubelet, after OutOfRange from NodeExpandVolume.
func (f *fixture) refuseOnNode() {
	f.editClaim(func(c *v1.PersistentVolumeClaim) {
		c.Status.AllocatedResourceStatuses[v1.ResourceStorage] = nodeInfeasible
		setCondition(c, v1.PersistentVolumeClaimNodeResizeError, "", "at most 3 GiB")
	})
	f.advance(instant)
}

func (f *fixture) wantStep(want v1.ClaimResourceStatus) {
	f.t.Helper()
	if got := f.state().Step; got != want {
		f.t.Errorf("the step is %q, want %q", got, want)
	}
}

func TestNodesRefusalIsRetriedSlowly(t *testing.T) {
	for _, request := range []int64{2, 4, 5} {
		subtest(t, fmt.Sprint("request ", request), handedOver(4), func(f *fixture) {
			f.start()
			f.request(request)
			for range 2 {
				f.refuseOnNode()
				f.label()
				f.advance(retryMax - time.Second)
				f.wantStep(nodeInfeasible)
				f.wantEvents("Warning VolumeResizeFailed...at most 3 GiB...next attempt is at")
				f.advance(time.Second)
				f.wantStep(nodePending)
				f.wantCalls("expand 4")
				f.wantEvents("FileSystemResizeRequired")
			}
		})
	}
}

func TestNewRequestEndsTheWaitAfterANodesRefusal(t *testing.T) {
	for name, nodeOnly := range map[string]bool{"controller and node": false, "node only": true} {
		subtest(t, name, refusedByNode, func(f *fixture) {
			f.nodeOnly = nodeOnly
			f.start()
			f.wantState(refusedByNode)
			f.request(2)
			f.wantStep(nodePending)
		})
	}
}

func TestNodesRefusalStaysWhileAPodWaitsForTheVolume(t *testing.T) {
	sandbox := func(phase v1.PodPhase, ready v1.ConditionStatus) func(*v1.Pod) {
		return func(p *v1.Pod) {
			p.Status = v1.PodStatus{Phase: phase, Conditions: []v1.PodCondition{{Type: v1.PodReadyToStartContainers, Status: ready}}}
		}
	}
	for name, c := range map[string]struct {
		change func(*v1.Pod)
		want   v1.ClaimResourceStatus
	}{
		"just scheduled":          {func(*v1.Pod) {}, nodeInfeasible},
		"mounting":                {sandbox(v1.PodPending, v1.ConditionFalse), nodeInfeasible},
		"mounting after a reboot": {sandbox(v1.PodRunning, v1.ConditionFalse), nodeInfeasible},
		"in an init container":    {sandbox(v1.PodPending, v1.ConditionTrue), nodePending},
		"finished":                {sandbox(v1.PodSucceeded, v1.ConditionFalse), nodePending},
		"not scheduled":           {func(p *v1.Pod) { p.Spec.NodeName = "" }, nodePending},
		"being deleted":           {func(p *v1.Pod) { p.DeletionTimestamp, p.Finalizers = new(metav1.Now()), []string{"example.com/keep"} }, nodePending},
		"with another claim":      {func(p *v1.Pod) { p.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = "other" }, nodePending},
	} {
		subtest(t, name, refusedByNode, func(f *fixture) {
			app := pod("n1", v1.PodPending, v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}})
			c.change(app)
			f.api.Add(app)
			f.start()
			f.advance(5 * retryMax)
			f.takeEvents()
			f.request(5)
			f.wantStep(c.want)
			if c.want == nodeInfeasible {
				f.wantEvents("Warning VolumeResizeFailed...pod app")
			}
			fakeapi.Edit(f.api, "ns", "app", sandbox(v1.PodRunning, v1.ConditionTrue))
			f.advance(retryMax)
			f.wantStep(nodePending)
		})
	}
}

func TestNodesRefusalStaysIfPodsCannotBeListed(t *testing.T) {
	test(t, refusedByNode, func(f *fixture) {
		f.conn.Intercept = func(r fakeapi.Request, serve func() error) error {
			if r.Resource == "pods" {
				return errDown
			}
			return serve()
		}
		f.start()
		f.advance(retryMax)
		f.wantState(refusedByNode)
		f.wantEvents("next attempt is at", "Warning VolumeResizeFailed...listing the pods")
	})
}
