package hacontroller

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func reports(handles ...volume.Handle) func(*v1.Node) {
	return func(n *v1.Node) {
		n.Status.VolumesAttached = nil
		for _, h := range handles {
			n.Status.VolumesAttached = append(n.Status.VolumesAttached, v1.AttachedVolume{Name: volume.UniqueName(driver, h)})
		}
	}
}

// The taint is set from the last detach until kube-controller-manager has noticed it, and never while
// it could affect other workloads.
func TestOutOfService(t *testing.T) {
	other := anAttachment("x", node1)
	other.Name, other.Spec.Attacher = "va-x", "other.example.com"
	for name, tc := range map[string]struct {
		node    func(*v1.Node)
		objects []*storagev1.VolumeAttachment
		pod     func(*v1.Pod)
		want    bool
	}{
		"all volumes were fenced":    {node: reports("h-a"), want: true},
		"nothing is reported":        {node: reports()},
		"another volume is reported": {node: reports("h-a", "x")},
		"another volume is in use": {node: func(n *v1.Node) {
			reports("h-a")(n)
			n.Status.VolumesInUse = []v1.UniqueVolumeName{"kubernetes.io/nfs/x"}
		}},
		"another driver has an attachment": {node: reports("h-a"), objects: []*storagev1.VolumeAttachment{other}},
		"another pod is terminating":       {node: reports("h-a"), pod: func(p *v1.Pod) { p.DeletionTimestamp = &p.CreationTimestamp }},
		"a user has tainted it": {node: func(n *v1.Node) {
			reports("h-a")(n)
			n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Value: "off", Effect: v1.TaintEffectNoExecute})
		}},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false, tc.node), []string{"a"}, aPod("p", "a"))
			bystander := aPod("bystander")
			bystander.Finalizers = []string{"example.com/stays"}
			if tc.pod != nil {
				tc.pod(bystander)
			}
			s.client.Add(bystander)
			for _, va := range tc.objects {
				s.client.Add(va)
			}
			s.failover()
			s.exists("va-a-n1", false)
			if got := ourOutOfService(s.node()); got != tc.want {
				t.Fatalf("tainted %v, want %v: %+v", got, tc.want, s.node().Spec.Taints)
			}
			if !tc.want {
				return
			}
			s.editNode(reports())
			advance(time.Second)
			if slices.ContainsFunc(s.node().Spec.Taints, isOutOfService) {
				t.Error("the taint stays though the detach was seen")
			}
		})
	}
}

// The cache has not seen the attachments, which the API server returns on two pages.
func TestOutOfServiceReadsEveryPage(t *testing.T) {
	for name, tc := range map[string]struct {
		nodeOnLastPage string
		err            error
		want           bool
	}{
		"the last page has only other nodes": {nodeOnLastPage: "elsewhere", want: true},
		"the last page has the node":         {nodeOnLastPage: node1},
		"the last page cannot be read":       {nodeOnLastPage: "elsewhere", err: apierrors.NewResourceExpired("too old")},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false, reports("h-a")), []string{"a"}, aPod("p", "a"))
			s.start(WithFencer(s.fencer))
			s.client.PrependReactor("list", "volumeattachments", func(action clienttesting.Action) (bool, runtime.Object, error) {
				page := action.(clienttesting.ListActionImpl).ListOptions
				if page.Limit == 0 {
					t.Error("all VolumeAttachments are requested at once")
				}
				if page.Continue == "" {
					return true, &storagev1.VolumeAttachmentList{ListMeta: metav1.ListMeta{Continue: "last"}}, nil
				}
				return true, &storagev1.VolumeAttachmentList{Items: []storagev1.VolumeAttachment{*anAttachment("x", tc.nodeOnLastPage)}}, tc.err
			})
			s.signal("a")
			s.exists("va-a-n1", false)
			if got := ourOutOfService(s.node()); got != tc.want {
				t.Errorf("tainted %v, want %v", got, tc.want)
			}
		})
	}
}

// The taint ends after outOfServiceMax, or when the node recovers.
func TestOutOfServiceEnds(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"in time": func(*fixture) { advance(outOfServiceMax) },
		"with the failure": func(s *fixture) {
			s.editNode(setReady)
			advance(time.Second)
		},
	} {
		runCase(t, name, func(t *testing.T) {
			s := newFixture(t, aNode(false, reports("h-a")), []string{"a"}, aPod("p", "a"))
			s.failover()
			if !ourOutOfService(s.node()) {
				t.Fatal("no taint")
			}
			end(s)
			advance(DefaultReconcileInterval)
			if ourOutOfService(s.node()) {
				t.Error("the taint is still there")
			}
		})
	}
}

// The leader ended after it had released the hold, and before it removed the taint.
func TestOutOfServiceWithoutHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(true, func(n *v1.Node) {
			n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Value: volume.OutOfServiceValue, Effect: v1.TaintEffectNoSchedule})
		}), []string{"a"})
		s.start(WithFencer(s.fencer))
		advance(24 * time.Hour)
		if ourOutOfService(s.node()) {
			t.Error("the taint stays for ever")
		}
	})
}

// Another driver's ha-sidecar considers the node Ready and removes the taint. The two must not fight
// over it.
func TestOutOfServiceOfTwoDrivers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const b = "b.example.com"
		s := newFixture(t, aNode(true, reports("h-a"), func(n *v1.Node) {
			rec, _ := json.Marshal(volume.HoldRecord{Time: metav1.Now(), Volumes: []volume.HeldVolume{{PV: "b", Handle: "h-b", Fenced: true}}})
			n.Annotations = map[string]string{volume.HoldKey(b): string(rec)}
			n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: volume.HoldKey(b), Effect: v1.TaintEffectNoSchedule})
		}), []string{"a"}, aPod("p", "a"))
		s.start(WithAttacherName(b), WithFencer(s.fencer))
		var calls atomic.Int32
		s.start(WithFencer(s.fencer), WithNodeFailed(func(context.Context, string) (bool, error) {
			return calls.Add(1) < 200, nil // so that a fight ends
		}))
		s.signal("a")
		advance(10 * time.Second)
		s.exists("va-a-n1", false)
		// The hold, its mark of the fence, the taint, and the taint's removal by the other driver.
		s.wantWrites(4, "patch nodes")
		if ourOutOfService(s.node()) {
			t.Error("the taint was set again")
		}
	})
}

func TestOutOfServiceOfAUserOutlastsOurs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t, aNode(false, reports("h-a")), []string{"a"}, aPod("p", "a"))
		s.failover()
		if !ourOutOfService(s.node()) {
			t.Fatal("no taint")
		}
		users := v1.Taint{Key: v1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: v1.TaintEffectNoExecute}
		s.editNode(func(n *v1.Node) { n.Spec.Taints = append(n.Spec.Taints, users) })
		s.editNode(reports())
		advance(time.Second)
		if node := s.node(); ourOutOfService(node) || !slices.Contains(node.Spec.Taints, users) {
			t.Errorf("taints %+v, want the user's and not ours", node.Spec.Taints)
		}
	})
}
