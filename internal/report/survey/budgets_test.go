package survey

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

type pdb = policyv1.PodDisruptionBudget

// aBudget selects the pods of db, and has the status that kube-controller-manager computes.
func aBudget(healthy, needed int32, edits ...func(*pdb)) *pdb {
	b := &pdb{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, GenerateName: "db-"},
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}},
		Status:     policyv1.PodDisruptionBudgetStatus{CurrentHealthy: healthy, DesiredHealthy: needed, DisruptionsAllowed: max(0, healthy-needed)},
	}
	for _, edit := range edits {
		edit(b)
	}
	return b
}

// The rule is that of EvictionREST.Create in Kubernetes 1.37.
func TestBudgets(t *testing.T) {
	const moves, denied, several = "Moves", "Blocked DisruptionBudget", "Blocked DisruptionBudget"
	always := func(b *pdb) { b.Spec.UnhealthyPodEvictionPolicy = new(policyv1.AlwaysAllow) }
	selects := func(selector string) func(*pdb) {
		return func(b *pdb) { b.Spec.Selector = must(metav1.ParseToLabelSelector(selector)) }
	}
	unready := func(pod *v1.Pod) { pod.Status.ContainerStatuses[0].Ready = false }
	for name, tc := range map[string]struct {
		budgets  []*pdb
		pod      func(*v1.Pod)
		second   string // the node of db-1
		override bool
		want     []string
	}{
		"one to spare": {budgets: []*pdb{aBudget(3, 2)}, want: []string{moves}},
		"one of several values, which is named twice": {budgets: []*pdb{aBudget(1, 1, func(b *pdb) {
			b.Spec.Selector = &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{
				{Key: "app", Operator: metav1.LabelSelectorOpIn, Values: []string{"cache", "db", "db"}},
			}}
		})}, want: []string{denied}},
		"none to spare":                 {budgets: []*pdb{aBudget(1, 1)}, want: []string{denied}},
		"the only pod may turn unready": {budgets: []*pdb{aBudget(1, 0)}, want: []string{denied}},
		"the only pod, AlwaysAllow":     {budgets: []*pdb{aBudget(1, 0, always)}, want: []string{moves}},
		"overridden":                    {budgets: []*pdb{aBudget(1, 1)}, override: true, want: []string{"Delayed DisruptionBudget"}},
		"two that allow it":             {budgets: []*pdb{aBudget(3, 2), aBudget(3, 1, selects(""))}, want: []string{several}},
		"two, overridden":               {budgets: []*pdb{aBudget(3, 2), aBudget(3, 2)}, override: true, want: []string{"Delayed DisruptionBudget"}},
		"of another namespace":          {budgets: []*pdb{aBudget(1, 1, func(b *pdb) { b.Namespace = "other" })}, want: []string{moves}},
		"of other pods":                 {budgets: []*pdb{aBudget(1, 1, selects("app=web")), aBudget(1, 1, selects("app=db,role=primary"))}, want: []string{moves}},
		"by an expression":              {budgets: []*pdb{aBudget(1, 1, selects("app in (db,web)"))}, want: []string{denied}},
		"an empty selector has all":     {budgets: []*pdb{aBudget(1, 1, selects(""))}, want: []string{denied}},
		"no selector has none":          {budgets: []*pdb{aBudget(1, 1, func(b *pdb) { b.Spec.Selector = nil })}, want: []string{moves}},

		"Pending":                     {budgets: []*pdb{aBudget(0, 1), aBudget(0, 1)}, pod: func(pod *v1.Pod) { pod.Status.Phase = v1.PodPending }, want: []string{moves}},
		"being deleted":               {budgets: []*pdb{aBudget(0, 1)}, pod: func(pod *v1.Pod) { pod.DeletionTimestamp = new(metav1.Now()); pod.Finalizers = []string{"x"} }, want: []string{"Delayed PodBeingStopped"}},
		"not Ready, and enough are":   {budgets: []*pdb{aBudget(2, 2)}, pod: unready, want: []string{moves}},
		"not Ready, and too few are":  {budgets: []*pdb{aBudget(1, 2)}, pod: unready, want: []string{denied}},
		"not Ready, and none need be": {budgets: []*pdb{aBudget(0, 0)}, pod: unready, want: []string{denied}},
		"not Ready, AlwaysAllow":      {budgets: []*pdb{aBudget(0, 1, always)}, pod: unready, want: []string{moves}},
		"Ready, AlwaysAllow":          {budgets: []*pdb{aBudget(1, 1, always)}, want: []string{denied}},

		"two pods on two nodes":             {budgets: []*pdb{aBudget(3, 2)}, second: "n1", want: []string{moves, moves}},
		"two pods on one node":              {budgets: []*pdb{aBudget(3, 2)}, second: "n0", want: []string{denied, denied}},
		"two pods on one node, two spare":   {budgets: []*pdb{aBudget(3, 1)}, second: "n0", want: []string{moves, moves}},
		"two pods on one node, AlwaysAllow": {budgets: []*pdb{aBudget(3, 2, always)}, second: "n0", want: []string{moves, "Delayed DisruptionBudget"}},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			for _, b := range tc.budgets {
				f.api.Add(b)
			}
			if tc.pod != nil {
				fakeapi.Edit(f.api, namespace, "db-0", tc.pod)
			}
			if tc.second != "" {
				f.addPod("db-1", tc.second, nil)
			}
			f.cfg.OverridesBudgets = tc.override
			f.start()
			pods := f.report(Query{}).Pods
			want(t, pods, lostPath, tc.want...)
			if dead := pods[0].DeadNode; dead.Result != status.Moves || dead.Way != status.Fence {
				t.Errorf("on a dead node, where no budget counts: %+v", dead)
			}
		})
	}
}

func TestBudgetBlocksPodsThatShareTheKeptPodsVolume(t *testing.T) {
	run(t, "ReadWriteOnce", func(t *testing.T, f *fixture) {
		f.api.Add(aBudget(1, 1))
		f.addPod("reader-0", "n0", func(pod *v1.Pod, _ *v1.PersistentVolume) {
			pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = "db-0"
		})
		f.addPod("web-0", "n0", nil)
		f.start()
		want(t, f.report(Query{}).Pods, lostPath, "Blocked DisruptionBudget", "Blocked DisruptionBudget", "Moves")
	})
}

func TestBudgetThatIsOverriddenNeedsNoRemedy(t *testing.T) {
	run(t, "", func(t *testing.T, f *fixture) {
		f.cfg.OverridesBudgets = true
		f.api.Add(aBudget(1, 1))
		f.start()
		if o := f.report(Query{}).Pods[0].LostPath; o.Result != status.Delayed || o.Remedy != "" {
			t.Errorf("%+v", o)
		}
	})
}
