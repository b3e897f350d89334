package fencetest

import (
	"context"
	"errors"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func (w *world) newRun() *run {
	return &run{options: w.options, client: w.api, connection: &statuscmd.Connection{}}
}

func TestPassDeclaresOnlyTheFenceOfAListedDriver(t *testing.T) {
	for name, c := range map[string]struct {
		change     func(*world)
		annotation string
		byHand     bool
	}{
		"a listed driver":    {func(*world) {}, "detach", false},
		"an unlisted driver": {func(w *world) { w.class.Provisioner = "csi.example.com" }, "", true},
		"another fence":      {func(w *world) { w.kind = classfence.Network }, "", true},
		"no pass":            {func(w *world) { w.isPassStored = false }, "", false},
		"a sidecar":          {func(w *world) { w.installed.Lease = "ha-sidecar-csi-hpe-com" }, "", false},
		"ruled out":          {func(w *world) { w.class.Annotations = map[string]string{classfence.Annotation: "none"} }, "none", false},
		"ruled out by value": {func(w *world) { w.installed.Container.Args = []string{"--class-fences=fast=none"} }, "", false},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.class.Provisioner, w.installed.Lease = "csi.hpe.com", coverage.ClusterLease
			w.declared, w.isPassStored = classfence.None, true
			c.change(w)
			w.api.Add(w.class)
			w.class = fakeapi.Get[storagev1.StorageClass](w.api, "", "fast")

			r := w.newRun()
			wantError(t, r.declare(t.Context(), w.test), "")
			annotation := fakeapi.Get[storagev1.StorageClass](w.api, "", "fast").Annotations[classfence.Annotation]
			if annotation != c.annotation || strings.Contains(r.next.Command, "annotate") != c.byHand {
				t.Errorf("%s: the annotation is %q, and the next step %q", name, annotation, r.next.Command)
			}
		})
	}
}

func TestOnlyAStoredPassCounts(t *testing.T) {
	failing := passing()
	*failing.arrived = 70
	for name, c := range map[string]struct {
		seen evidence
		want bool
	}{"passed": {passing(), true}, "failed": {failing, false}, "inconclusive": {evidence{}, false}} {
		inWorld(t, func(t *testing.T, w *world) {
			wantError(t, w.createRecord(t.Context(), namespace), "")
			w.seen = c.seen
			if _, err := w.conclude(t.Context(), nil); err != nil || w.isPassStored != c.want {
				t.Errorf("%s: the class has passed: %v; the error is %v", name, w.isPassStored, err)
			}
		})
	}
}

// putInService uncordons both nodes, and gives them the class's driver.
func (w *world) putInService() {
	w.node = ""
	for _, name := range []string{"n1", "n2"} {
		fakeapi.Edit(w.api, "", name, func(node *v1.Node) { node.Spec.Unschedulable = false })
		w.api.Add(&storagev1.CSINode{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: w.class.Provisioner}}}})
	}
}

func TestNodeIsChosenWhoseDrainDisturbsLeast(t *testing.T) {
	database := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}, Spec: v1.PodSpec{
		NodeName: "n1", Volumes: []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}}},
	}}

	for name, c := range map[string]struct {
		change        func(*world)
		want, refusal string
	}{
		"both are alike": {func(*world) {}, "n1", ""},
		"a stateful pod": {func(w *world) { w.api.Add(database.DeepCopy()) }, "n2", ""},
		"the control plane": {func(w *world) {
			w.editNode(func(n *v1.Node) { n.Labels = map[string]string{"node-role.kubernetes.io/control-plane": ""} })
		}, "n2", ""},
		"a cordoned node": {func(w *world) { w.editNode(func(n *v1.Node) { n.Spec.Unschedulable = true }) }, "", "two Ready nodes"},
		"a failed node":   {func(w *world) { w.editNode(func(n *v1.Node) { n.Status.Conditions[0].Status = v1.ConditionUnknown }) }, "", "two Ready nodes"},
		"no driver":       {func(w *world) { fakeapi.Delete[storagev1.CSINode](w.api, "", "n2") }, "", "two Ready nodes"},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			w.putInService()
			c.change(w)

			node, err := w.newRun().chooseNode(t.Context(), []*test{w.test})
			wantError(t, err, c.refusal)
			if err == nil && node.Name != c.want {
				t.Errorf("%s: chose %s, want %s", name, node.Name, c.want)
			}
		})
	}
}

func TestNothingIsChangedUnlessTheUserAgrees(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.putInService()
		r := w.newRun()
		r.confirm = func(context.Context) error { return errors.New("the answer is not yes") }
		w.api.Admit = func(_, _ fakeapi.Object) error { return errors.New("no write is expected") }

		_, err := r.testOnOneNode(t.Context(), []*test{w.test})
		wantError(t, err, "not yes")
		if w.api.Served("patch", "nodes")+w.api.Served("create", "configmaps") > 0 {
			t.Errorf("the requests were %v", w.api.Actions())
		}
	})
}

func ownedPod(name, node, kind string) *v1.Pod {
	owners := []metav1.OwnerReference{{Kind: kind, Name: name, Controller: new(true)}}
	return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, OwnerReferences: owners}, Spec: v1.PodSpec{NodeName: node}}
}

// selectPodsByNode serves the field selector of a drain.
func (w *world) selectPodsByNode() {
	w.api.Special = func(action clienttesting.Action) (bool, runtime.Object, error) {
		list, isList := action.(clienttesting.ListAction)
		if !isList || !action.Matches("list", "pods") {
			return false, nil, nil
		}

		node, isSelected := list.GetListRestrictions().Fields.RequiresExactMatch("spec.nodeName")
		found := &v1.PodList{}
		for _, pod := range fakeapi.List[v1.Pod](w.api) {
			if pod.Spec.NodeName == node {
				found.Items = append(found.Items, *pod)
			}
		}
		return isSelected, found, nil
	}
}

func TestDrainTakesAnotherNodeThanOneWithSomethingToLose(t *testing.T) {
	for name, add := range map[string]func(*world){
		"a Job": func(w *world) { w.api.Add(ownedPod("backup", "n1", "Job")) },
		"an exhausted budget": func(w *world) {
			budget := policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}}
			pod := ownedPod("db", "n1", "ReplicaSet")
			pod.Labels = budget.Selector.MatchLabels
			w.api.Add(pod, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}, Spec: budget})
		},
		"the driver's leader": func(w *world) {
			pod := ownedPod("controller", "n1", "ReplicaSet")
			pod.Spec.Containers = []v1.Container{{Name: "csi-attacher"}}
			w.api.Add(pod, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "attacher"}, Spec: coordinationv1.LeaseSpec{HolderIdentity: &pod.Name}})
		},
	} {
		for kind, want := range map[classfence.Kind]string{classfence.Network: "n2", classfence.Detach: "n1"} {
			inWorld(t, func(t *testing.T, w *world) {
				w.putInService()
				w.selectPodsByNode()
				w.kind = kind
				w.api.Add(ownedPod("web-a", "n2", "ReplicaSet"), ownedPod("web-b", "n2", "ReplicaSet"))
				add(w)

				if node, err := w.newRun().chooseNode(t.Context(), []*test{w.test}); err != nil || node.Name != want {
					t.Errorf("%s, %s: chose %v, want %s: %v", name, kind, node, want, err)
				}
			})
		}
	}
}

func TestDetachIsTestedWithoutADrain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.putInService()
		w.api.Add(ownedPod("db", "n1", "StatefulSet"), ownedPod("backup", "n2", "Job"))
		r := w.newRun()
		r.confirm = func(context.Context) error { return nil }

		// The writer never starts here.
		if code, err := r.testOnOneNode(t.Context(), []*test{w.test}); code != scratch.ExitInconclusive || err != nil {
			t.Errorf("the exit code is %d: %v", code, err)
		}
		if w.api.Served("patch", "nodes") > 0 || len(fakeapi.List[v1.Pod](w.api)) != 2 {
			t.Errorf("the requests were %v", w.api.Actions())
		}
	})
}
