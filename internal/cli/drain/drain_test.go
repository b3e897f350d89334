package drain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// world has the nodes n1 and n2. n1 has the pods web and db. A StatefulSet's pod comes back on n2.
type world struct {
	Drainer
	api *fakeapi.Server
	// isKept is the disruption budgets.
	isKept func(pod string) bool
	// startTakes is how long a member needs until it is Ready again.
	startTakes time.Duration

	mu sync.Mutex
	// fewestReady is the least number of Ready members that the set quorum has had.
	fewestReady int
	dryRuns     int
}

func inWorld(t *testing.T, run func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{api: fakeapi.New(), isKept: func(string) bool { return false }, fewestReady: 3}
		w.Drainer = Drainer{Client: w.api, Progress: statuscmd.Progress{Out: io.Discard, Timeout: 5 * time.Minute}}
		for _, name := range []string{"n1", "n2"} {
			w.api.Add(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeReady, Status: v1.ConditionTrue}}}})
		}
		for _, name := range []string{"web", "db"} {
			w.api.Add(newPod(name, "ReplicaSet", name))
		}

		w.api.Resources = []*metav1.APIResourceList{{GroupVersion: "v1", APIResources: []metav1.APIResource{{Name: "pods/eviction", Kind: "Eviction", Group: "policy", Version: "v1"}}}}
		w.api.Special = w.evict
		run(t, w)
		time.Sleep(w.startTakes)
	})
}

func newPod(name, kind, owner string) *v1.Pod {
	ref := metav1.OwnerReference{APIVersion: "apps/v1", Kind: kind, Name: owner, Controller: new(true)}
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, Labels: map[string]string{"app": name}, OwnerReferences: []metav1.OwnerReference{ref}},
		Spec:       v1.PodSpec{NodeName: "n1"},
	}
}

func setReady(pod *v1.Pod) {
	pod.Status = v1.PodStatus{Phase: v1.PodRunning, Conditions: []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}}
}

func (w *world) addQuorum(startTakes time.Duration, nodes ...string) {
	w.startTakes = startTakes
	w.api.Add(&appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "quorum"}, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(len(nodes)))}})
	for i, node := range nodes {
		pod := newPod(fmt.Sprint("quorum-", i), "StatefulSet", "quorum")
		pod.Spec.NodeName = node
		setReady(pod)
		w.api.Add(pod)
	}
}

func (w *world) readyMembers() (n int) {
	for _, pod := range fakeapi.List[v1.Pod](w.api) {
		if strings.HasPrefix(pod.Name, "quorum-") && move.IsReady(pod) {
			n++
		}
	}
	return n
}

func (w *world) evict(action clienttesting.Action) (bool, runtime.Object, error) {
	if list, isList := action.(clienttesting.ListAction); isList && action.Matches("list", "pods") {
		return w.listPodsOfNode(list)
	}
	if action.GetSubresource() != "eviction" {
		return action.GetResource().Resource == "resource", nil, nil // discovery, which the clientset answers
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	eviction := action.(clienttesting.CreateAction).GetObject().(*policyv1.Eviction)
	w.dryRuns += len(eviction.DeleteOptions.DryRun)
	if w.isKept(eviction.Name) {
		return true, nil, apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
	}

	if len(eviction.DeleteOptions.DryRun) > 0 {
		return true, nil, nil
	}

	evicted := fakeapi.Get[v1.Pod](w.api, "shop", eviction.Name)
	fakeapi.Delete[v1.Pod](w.api, "shop", eviction.Name)
	if strings.HasPrefix(eviction.Name, "quorum-") {
		w.fewestReady = min(w.fewestReady, w.readyMembers())
		successor := newPod(eviction.Name, "StatefulSet", evicted.OwnerReferences[0].Name)
		successor.Spec.NodeName = "n2"
		w.api.Add(successor)
		time.AfterFunc(w.startTakes, func() { fakeapi.Edit(w.api, "shop", eviction.Name, setReady) })
	}
	return true, nil, nil
}

func (w *world) listPodsOfNode(action clienttesting.ListAction) (bool, runtime.Object, error) {
	node, isSelected := action.GetListRestrictions().Fields.RequiresExactMatch("spec.nodeName")
	list := &v1.PodList{}
	for _, pod := range fakeapi.List[v1.Pod](w.api) {
		if pod.Spec.NodeName == node {
			list.Items = append(list.Items, *pod)
		}
	}
	return isSelected, list, nil
}

func (w *world) keepUntil(name string, until time.Time) {
	w.isKept = func(pod string) bool { return pod == name && time.Now().Before(until) }
}

func (w *world) isCordoned() bool { return fakeapi.Get[v1.Node](w.api, "", "n1").Spec.Unschedulable }

func (w *world) pods() (n int) {
	for _, pod := range fakeapi.List[v1.Pod](w.api) {
		if pod.Spec.NodeName == "n1" {
			n++
		}
	}
	return n
}

func doNothing() error { return nil }

func TestNodeIsUncordonedWhateverHappens(t *testing.T) {
	for name, work := range map[string]func(w *world, interrupt func()) error{
		"the work passes": func(*world, func()) error { return nil },
		"the work fails":  func(*world, func()) error { return errors.New("failed") },
		"Ctrl-C":          func(_ *world, interrupt func()) error { interrupt(); return statuscmd.ErrInterrupted },
		"Ctrl-C while the API server is down": func(w *world, interrupt func()) error {
			back := time.Now().Add(3 * time.Minute)
			w.api.SetFault(func(clienttesting.Action) (before, after error) {
				if time.Now().Before(back) {
					return errors.New("connection refused"), nil
				}
				return nil, nil
			})
			interrupt()
			return statuscmd.ErrInterrupted
		},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()

			var ofWork error
			err := w.While(ctx, "n1", func() error {
				if !w.isCordoned() || w.pods() > 0 {
					t.Errorf("%s: the work begins on a node that is not drained", name)
				}
				ofWork = work(w, interrupt)
				return ofWork
			})
			if !errors.Is(err, ofWork) || w.isCordoned() {
				t.Errorf("%s: the error is %v, and the node is cordoned: %v", name, err, w.isCordoned())
			}
		})
	}
}

func TestNodeThatWasCordonedStaysSo(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		fakeapi.Edit(w.api, "", "n1", func(node *v1.Node) { node.Spec.Unschedulable = true })
		if err := w.While(t.Context(), "n1", func() error { return nil }); err != nil || !w.isCordoned() {
			t.Errorf("the error is %v, and the node is cordoned: %v", err, w.isCordoned())
		}
	})
}

func TestPodThatIsNotBackPointsToTheUsersCordon(t *testing.T) {
	for _, isCordoned := range []bool{false, true} {
		inWorld(t, func(t *testing.T, w *world) {
			w.addQuorum(time.Hour, "n1")
			fakeapi.Edit(w.api, "", "n1", func(node *v1.Node) { node.Spec.Unschedulable = isCordoned })

			err := w.While(t.Context(), "n1", doNothing)
			if err == nil || strings.Contains(err.Error(), "kubectl uncordon n1") != isCordoned {
				t.Errorf("cordoned by the user: %v, and the error is %v", isCordoned, err)
			}
		})
	}
}

func TestDrainThatWouldLoseDataOrWorkChangesNothing(t *testing.T) {
	withClaim := func(pod *v1.Pod) {
		pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	}
	addVolume := func(w *world, mode v1.PersistentVolumeAccessMode, deleted *metav1.Time) {
		modes := []v1.PersistentVolumeAccessMode{mode}
		w.api.Add(
			&v1.PersistentVolumeClaim{
				ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", DeletionTimestamp: deleted, Finalizers: []string{"kubernetes.io/pvc-protection"}},
				Spec:       v1.PersistentVolumeClaimSpec{VolumeName: "pv", AccessModes: modes},
			},
			&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: v1.PersistentVolumeSpec{
				AccessModes: modes, ClaimRef: &v1.ObjectReference{Namespace: "shop", Name: "data"},
				PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: "csi.example.com", VolumeHandle: "h", FSType: "ext4"}},
			}})
		fakeapi.Edit(w.api, "shop", "db", withClaim)
	}
	editDB := func(edit func(*v1.Pod)) func(*world) {
		return func(w *world) { fakeapi.Edit(w.api, "shop", "db", edit) }
	}

	for want, prepare := range map[string]func(*world){
		"PersistentVolume pv to Retain": func(w *world) { addVolume(w, v1.ReadWriteOnce, new(metav1.Now())) },
		"PersistentVolume pv to zero":   func(w *world) { addVolume(w, v1.ReadWriteMany, nil); fakeapi.Edit(w.api, "shop", "web", withClaim) },
		"Job of pod shop/db":            editDB(func(pod *v1.Pod) { pod.OwnerReferences[0].APIVersion, pod.OwnerReferences[0].Kind = "batch/v1", "Job" }),
		"restartPolicy Never":           editDB(func(pod *v1.Pod) { pod.Spec.RestartPolicy = v1.RestartPolicyNever }),
		"no controller":                 editDB(func(pod *v1.Pod) { pod.OwnerReferences = nil }),
		"would go with pod shop/db": func(w *world) {
			addVolume(w, v1.ReadWriteOnce, new(metav1.Now()))
			w.api.Add(&v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", Annotations: map[string]string{volume.AnnotationFenceVeto: "ignore"}}})
		},
		"would recreate pod shop/db": editDB(func(pod *v1.Pod) {
			pod.OwnerReferences = nil
			pod.Annotations = map[string]string{volume.AnnotationAllowOwnerless: "true"}
		}),
		"ephemeral volume": editDB(func(pod *v1.Pod) {
			pod.Spec.Volumes = []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}}}
		}),
	} {
		inWorld(t, func(t *testing.T, w *world) {
			prepare(w)
			err := w.While(t.Context(), "n1", doNothing)
			if !errors.Is(err, ErrLoss) || !strings.Contains(err.Error(), want) || w.pods() != 2 || w.api.Served("patch", "nodes") > 0 {
				t.Errorf("%s: the error is %v, and %d pods are left", want, err, w.pods())
			}
		})
	}
}

func TestPodThatArrivesBeforeTheCordonIsCheckedToo(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var arrives sync.Once
		w.api.SetFault(func(action clienttesting.Action) (before, after error) {
			if action.Matches("patch", "nodes") {
				arrives.Do(func() { w.api.Add(newPod("backup", "Job", "backup")) })
			}
			return nil, nil
		})

		if err := w.While(t.Context(), "n1", doNothing); !errors.Is(err, ErrLoss) || w.pods() != 3 || w.isCordoned() {
			t.Errorf("the error is %v, %d pods are left, and the node is cordoned: %v", err, w.pods(), w.isCordoned())
		}
	})
}

func TestDrainPassesABudget(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"that an operator lifts after the cordon": func(w *world) { w.keepUntil("db", time.Now().Add(90*time.Second)) },
		"with --disable-eviction":                 func(w *world) { w.keepUntil("db", time.Now().Add(time.Hour)); w.DisableEviction = true },
		"that Longhorn lifts once the other pods have left": func(w *world) {
			manager := newPod("instance-manager", "InstanceManager", "instance-manager")
			manager.OwnerReferences[0].APIVersion = "longhorn.io/v1beta2"
			manager.Spec.RestartPolicy = v1.RestartPolicyNever
			w.api.Add(manager)
			w.addQuorum(4*time.Minute, "n1", "n1", "n1")
			w.isKept = func(pod string) bool { return pod == manager.Name && w.pods() > 1 }
		},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			prepare(w)
			if err := w.While(t.Context(), "n1", doNothing); err != nil || w.pods() > 0 || w.dryRuns > 0 {
				t.Errorf("%s: the error is %v, %d pods are left, and %d evictions were dry runs", name, err, w.pods(), w.dryRuns)
			}
		})
	}
}

func TestDrainThatDoesNotEndNamesThePodAndItsBudget(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.keepUntil("db", time.Now().Add(time.Hour))
		for _, name := range []string{"db", "web"} {
			selector := &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
			w.api.Add(&policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "keep-" + name}, Spec: policyv1.PodDisruptionBudgetSpec{Selector: selector}})
		}

		err := w.While(t.Context(), "n1", func() error { return errors.New("the work has run") })
		if want := "try later: pod shop/db is kept by PodDisruptionBudget keep-db"; err == nil || !strings.HasSuffix(err.Error(), want) || w.isCordoned() {
			t.Errorf("the error is %v, and the node is cordoned: %v", err, w.isCordoned())
		}
	})
}

func TestQuorumLacksAtMostOneMemberWhileNodesAreDrained(t *testing.T) {
	for _, nodes := range [][]string{{"n1", "n2", "n2"}, {"n1", "n1", "n2"}, {"n1", "n1", "n1"}} {
		for _, startTakes := range []time.Duration{30 * time.Second, 2 * time.Minute} {
			inWorld(t, func(t *testing.T, w *world) {
				w.addQuorum(startTakes, nodes...)
				if err := w.While(t.Context(), "n1", doNothing); err != nil || w.fewestReady != 2 || w.readyMembers() != 3 {
					t.Errorf("%v: the error is %v; %d members were Ready at worst, and %d are now", nodes, err, w.fewestReady, w.readyMembers())
				}
			})
		}
	}
}

func TestMembersWithOneStatefulSetEachLeaveOneAtATime(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addQuorum(time.Minute, "n1", "n1", "n2")
		cluster := metav1.OwnerReference{APIVersion: "example.com/v1", Kind: "PostgresCluster", Name: "pg", Controller: new(true)}
		for i := range 3 {
			name := fmt.Sprint("quorum-", i)
			w.api.Add(&appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, OwnerReferences: []metav1.OwnerReference{cluster}}})
			fakeapi.Edit(w.api, "shop", name, func(pod *v1.Pod) { pod.OwnerReferences[0].Name = name })
		}

		if err := w.While(t.Context(), "n1", doNothing); err != nil || w.fewestReady != 2 || w.readyMembers() != 3 {
			t.Errorf("the error is %v; %d members were Ready at worst, and %d are now", err, w.fewestReady, w.readyMembers())
		}
	})
}

// confine lets members run only on n1.
func (w *world) confine(names ...string) {
	only := map[string]string{"disk": "local"}
	fakeapi.Edit(w.api, "", "n1", func(node *v1.Node) { node.Labels = only })
	for _, name := range names {
		fakeapi.Edit(w.api, "shop", name, func(pod *v1.Pod) { pod.Spec.NodeSelector = only })
	}
}

func TestNodeWithTwoMembersThatCannotLeaveIsLeftAlone(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addQuorum(time.Minute, "n1", "n1", "n2")
		w.confine("quorum-0", "quorum-1")

		if err := w.While(t.Context(), "n1", doNothing); !errors.Is(err, ErrLoss) || w.pods() != 4 || w.api.Served("patch", "nodes") > 0 {
			t.Errorf("the error is %v, and %d pods are left", err, w.pods())
		}
	})
}

func TestMemberThatCannotLeaveIsEvictedLast(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addQuorum(time.Minute, "n1", "n1", "n2")
		w.confine("quorum-0")
		w.isKept = func(pod string) bool {
			if pod == "quorum-0" && fakeapi.Get[v1.Pod](w.api, "shop", "quorum-1").Spec.NodeName == "n1" {
				t.Error("the confined member is evicted first")
			}
			return false
		}

		if err := w.While(t.Context(), "n1", doNothing); err != nil {
			t.Error(err)
		}
	})
}

func TestDrainStopsNoMemberWhileAnotherIsDown(t *testing.T) {
	for name, c := range map[string]struct {
		downFor time.Duration
		err     string
	}{"it starts": {2 * time.Minute, ""}, "it stays down": {time.Hour, "StatefulSet shop/quorum has 2 of 3 pods Ready"}} {
		inWorld(t, func(t *testing.T, w *world) {
			w.addQuorum(time.Second, "n1", "n2", "n2")
			fakeapi.Edit(w.api, "shop", "quorum-2", func(pod *v1.Pod) { pod.Status = v1.PodStatus{} })
			defer time.AfterFunc(c.downFor, func() { fakeapi.Edit(w.api, "shop", "quorum-2", setReady) }).Stop()

			err := w.While(t.Context(), "n1", doNothing)
			if w.fewestReady < 2 || (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s: the error is %v, and %d members were Ready at worst", name, err, w.fewestReady)
			}
		})
	}
}

func TestWorkloadThatIsScaledDownMeanwhileIsWhole(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.addQuorum(time.Hour, "n2", "n2", "n1")
		scaleDown := func() error {
			fakeapi.Edit(w.api, "shop", "quorum", func(set *appsv1.StatefulSet) { set.Spec.Replicas = new(int32(2)) })
			return nil
		}
		if err := w.While(t.Context(), "n1", scaleDown); err != nil {
			t.Error(err)
		}
	})
}

func TestQuestionNamesEachPod(t *testing.T) {
	var pods []v1.Pod
	for i := range 12 {
		pods = append(pods, *newPod(fmt.Sprint("controller-", i), "ReplicaSet", "controller"))
	}

	for _, pod := range pods {
		if text := Describe("n1", pods); !strings.Contains(text, "shop/"+pod.Name) {
			t.Errorf("%s is missing in %q", pod.Name, text)
		}
	}
}
