package drain

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// world has node n1 with the pods web and db.
type world struct {
	Drainer
	api *fakeapi.Server
	// budgetUntil is when the budget of db begins to allow its eviction.
	budgetUntil time.Time
}

func inWorld(t *testing.T, run func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{api: fakeapi.New(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}})}
		w.Drainer = Drainer{Client: w.api, Progress: statuscmd.Progress{Out: io.Discard, Timeout: 5 * time.Minute}}
		for _, name := range []string{"web", "db"} {
			owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: name, Controller: new(true)}
			w.api.Add(&v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, OwnerReferences: []metav1.OwnerReference{owner}}, Spec: v1.PodSpec{NodeName: "n1"}})
		}

		w.api.Resources = []*metav1.APIResourceList{{GroupVersion: "v1", APIResources: []metav1.APIResource{{Name: "pods/eviction", Kind: "Eviction", Group: "policy", Version: "v1"}}}}
		w.api.Special = w.evict
		run(t, w)
	})
}

func (w *world) evict(action clienttesting.Action) (bool, runtime.Object, error) {
	if action.GetSubresource() != "eviction" {
		return action.GetResource().Resource == "resource", nil, nil // discovery, which the clientset answers
	}

	eviction := action.(clienttesting.CreateAction).GetObject().(*policyv1.Eviction)
	if eviction.Name == "db" && time.Now().Before(w.budgetUntil) {
		return true, nil, apierrors.NewTooManyRequests("Cannot evict pod as it would violate the pod's disruption budget.", 0)
	}
	if len(eviction.DeleteOptions.DryRun) == 0 {
		fakeapi.Delete[v1.Pod](w.api, "shop", eviction.Name)
	}
	return true, nil, nil
}

func (w *world) isCordoned() bool { return fakeapi.Get[v1.Node](w.api, "", "n1").Spec.Unschedulable }

func (w *world) pods() int { return len(fakeapi.List[v1.Pod](w.api)) }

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

func TestRefusedDrainEvictsNoPod(t *testing.T) {
	for want, refuse := range map[string]func(*world){
		"disruption budget": func(w *world) { w.budgetUntil = time.Now().Add(time.Hour) },
		"no controller":     func(w *world) { fakeapi.Edit(w.api, "shop", "db", func(pod *v1.Pod) { pod.OwnerReferences = nil }) },
	} {
		inWorld(t, func(t *testing.T, w *world) {
			refuse(w)
			err := w.While(t.Context(), "n1", func() error { return errors.New("the work has run") })
			if err == nil || !strings.Contains(err.Error(), want) || w.pods() != 2 || w.isCordoned() {
				t.Errorf("%s: the error is %v, %d pods are left, and the node is cordoned: %v", want, err, w.pods(), w.isCordoned())
			}
		})
	}
}

func TestDrainPassesABudget(t *testing.T) {
	for name, prepare := range map[string]func(*world){
		"that an operator lifts after the cordon": func(w *world) { w.budgetUntil = time.Now().Add(30 * time.Second) },
		"with --disable-eviction":                 func(w *world) { w.budgetUntil, w.DisableEviction = time.Now().Add(time.Hour), true },
	} {
		inWorld(t, func(t *testing.T, w *world) {
			prepare(w)
			if err := w.While(t.Context(), "n1", func() error { return nil }); err != nil || w.pods() > 0 {
				t.Errorf("%s: the error is %v, and %d pods are left", name, err, w.pods())
			}
		})
	}
}

func TestRefusalByABudgetNamesTheWayOut(t *testing.T) {
	cmd := &cobra.Command{Use: "test", SilenceErrors: true, SilenceUsage: true, RunE: func(cmd *cobra.Command, _ []string) error {
		return statuscmd.WithCode(1, Advise(cmd, ErrBudget))
	}}
	cmd.Flags().String("context", "", "")
	cmd.Flags().String("token", "", "")
	cmd.SetArgs([]string{"n1", "--context=my prod", "--token=secret"})
	var out strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&out)

	statuscmd.Exit(cmd.ExecuteC())
	if want := "\nNext: test n1 '--context=my prod' --disable-eviction\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("the output does not end in %q:\n%s", want, &out)
	}
}
