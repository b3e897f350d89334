package classfence

import (
	"context"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// Progress returns how far the fence of each class is on its way from the test to its use. It reads the results anew,
// because a user asks right after a test, and Run reads none before a class declares a fence.
func (t *Proofs) Progress(ctx context.Context) (classes []status.Class, _ error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	results, err := ReadResults(ctx, t.cfg.Client)
	if err != nil {
		return nil, err
	}
	t.addDrivers(results)

	for _, class := range t.cfg.Classes.All() {
		object, _ := t.cfg.Classes.csiDrivers.Get(DriverOf(class)) // nil if it is missing
		declared := t.declared(class)
		kind := declared
		if kind == None && t.mayDeclare(class) && object != nil {
			kind, _ = Propose(class, object)
		}

		// No test changes the verdict on a fence that is known to work, or known not to.
		v := t.judge(class, SortOfClass(class), true)
		if kind == None || v.restsOnAddresses || v.isNoFence {
			continue
		}

		subject := Subject{Class: class, Kind: kind, Sorts: t.sorts.sortsOf(class)}
		classes = append(classes, status.Class{
			Name: class.Name, Driver: DriverOf(class), Fence: string(kind), Declared: declared != None,
			Listed: IsListed(class, object, kind), InUse: len(subject.Sorts) > 0, Test: results.sumUp(subject),
		})
	}
	return classes, nil
}

// mayDeclare reports whether an annotation would give a class a fence, and its user has not decided otherwise.
func (t *Proofs) mayDeclare(class *storagev1.StorageClass) bool {
	driver := DriverOf(class)
	isOurs := t.cfg.Sidecar == "" && t.cfg.Drivers.Has(driver) && !t.cfg.Drivers.HasSidecar(driver)
	isDecided := metav1.HasAnnotation(class.ObjectMeta, Annotation) || t.cfg.Classes.cfg.Flag[class.Name] != ""
	return isOurs && !isDecided
}

func (all Results) sumUp(s Subject) status.TestResult {
	var outcomes []Outcome
	for _, sort := range all.sortsToJudge(s) {
		outcomes = append(outcomes, all.Of(s, sort).Outcome)
	}

	switch {
	case slices.Contains(outcomes, Failed):
		return status.Failed
	case !slices.Contains(outcomes, Passed):
		return status.Untested
	case slices.Contains(outcomes, Unproven):
		return status.PartlyPassed
	}
	return status.Passed
}
