package classfence

import (
	"cmp"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	maxReason        = 500
	remedyOfNoFence  = "set another --fence (failover.fence in the chart); see docs/setup/choose-a-fence.md#which-drivers-fence"
	remedyOfUnread   = "upgrade the chart, or let ha-sidecar get ConfigMap " + ResultsConfigMap + " in its namespace"
	orAcceptUntested = "; or, to risk two writers, set --require-proof=false (failover.requireProof in the chart)"
)

// Problems returns the declared fences that are not known to have passed.
func (t *Proofs) Problems() (problems []status.Problem) {
	last := t.last.Load()
	if last.err != nil {
		effect := "a new result of fence test would go unnoticed"
		if last.results == nil {
			effect = "no storage fence is used, because it may have failed its test"
		}
		problems = append(problems, status.Problem{Code: status.FenceResultsUnread, Message: fmt.Sprintf("%s: %v", effect, last.err), Remedy: remedyOfUnread})
	}

	if last.results == nil {
		return problems
	}

	for _, class := range t.fencedClasses() {
		problems = append(problems, t.problemsOf(class, last.results)...)
	}
	return problems
}

// problemsOf returns the problems of one class's fence. If the fence is used for some sorts, the others get only a
// warning. The declaration is then right, and the forecast shows whether another fence frees those pods.
func (t *Proofs) problemsOf(class *storagev1.StorageClass, results Results) (problems []status.Problem) {
	sorts := results.sortsToJudge(Subject{Class: class, Kind: t.declared(class), Sorts: t.sorts.sortsOf(class)})

	// The network fence itself reports the nodes whose addresses are not all known.
	judge := func(sort Sort) verdict { return t.judge(class, sort, true) }

	isUsed := slices.ContainsFunc(sorts, func(sort Sort) bool { return judge(sort).refusal == "" })
	for _, sort := range sorts {
		switch s := judge(sort); {
		case s.isNoFence:
			return []status.Problem{{Code: status.FenceRefused, Message: s.describe(), Remedy: remedyOfNoFence}}
		case s.result.Outcome == Failed:
			problems = append(problems, status.Problem{
				Code: status.FenceTestFailed, Warning: isUsed, Message: s.describe(),
				Remedy: "use the power fence for these volumes, and remove the declaration if the class has no others; or correct the storage's set-up, and " + s.howToTest(),
			})
		case s.refusal != "", s.isUsedUnproven():
			problems = append(problems, status.Problem{Code: status.FenceUnproven, Warning: isUsed && s.refusal != "", Message: s.describe(), Remedy: s.howToTest()})
		}
	}

	return problems
}

// sortsToJudge returns the sorts of a class's volumes. Without volumes, that is the sort which a new claim would get.
func (all Results) sortsToJudge(s Subject) []Sort {
	if len(s.Sorts) > 0 {
		return s.Sorts
	}
	return []Sort{ptr.Deref(all[ResultKey(s.Class, s.Kind)].Sort, SortOfClass(s.Class))}
}

// isUsedUnproven reports whether a fence is used although nothing shows that it works.
func (s verdict) isUsedUnproven() bool {
	isUsed := s.Class != nil && s.refusal == ""
	return isUsed && s.result.Outcome == Unproven && !s.restsOnAddresses
}

func (s verdict) describe() string {
	fence := fmt.Sprintf("the %s fence of StorageClass %s", s.Kind, cmp.Or(s.Class.Name, `""`))
	switch {
	case s.isNoFence:
		return fmt.Sprintf("%s is not used: %s", fence, s.refusal)
	case s.result.Outcome == Failed:
		return fmt.Sprintf("%s has failed its test, and is not used for %s: %s", fence, s.sort, s.refusal)
	case s.refusal != "":
		return fmt.Sprintf("%s has not passed a test for %s, and is not used for them: %s", fence, s.sort, s.refusal)
	}

	return fmt.Sprintf("%s has not passed a test for %s, and is used all the same; if it does not work, two nodes can write one volume", fence, s.sort)
}

func (s verdict) howToTest() string {
	return fmt.Sprintf("run kubectl ha-sidecar fence test %s --fence=%s", s.Class.Name, s.Kind)
}

// Caveats implements move.Check for the forecasts that rely on an unproven fence.
func (t *Proofs) Caveats(pod *status.Pod, scenario move.Scenario, way status.Way) []move.Caveat {
	if scenario == move.LostPath || way != status.Fence {
		return nil
	}

	s, found := t.findUnproven(pod)
	if !found {
		return nil
	}

	return []move.Caveat{{Result: move.Unproven, Finding: move.Finding{Reason: move.FenceUnproven, Detail: s.describe(), Remedy: s.howToTest()}}}
}

// findUnproven returns the verdict on a volume of the pod whose fence is used without a pass.
func (t *Proofs) findUnproven(p *status.Pod) (_ verdict, found bool) {
	pod, err := t.pods.Pods(p.Namespace).Get(p.Name)
	if err != nil {
		return verdict{}, false
	}

	for _, pv := range t.volumesOf(pod) {
		if s := t.verdictOn(pv, p.Node); s.isUsedUnproven() {
			return s, true
		}
	}

	return verdict{}, false
}
