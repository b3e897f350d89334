package fencetest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// shape is what a claim can ask for. The driver chooses the rest of a volume's sort, such as its backend.
type shape struct{ shared, block bool }

func (s shape) accessMode() v1.PersistentVolumeAccessMode {
	if s.shared {
		return v1.ReadWriteMany
	}
	return v1.ReadWriteOnce
}

// sample is a combination of access mode and backend, which is tested with a scratch volume of its own.
type sample struct {
	sort classfence.Sort
	// lacksPass: the class has such volumes, and they had no pass at the start.
	lacksPass bool
}

// findSamples returns a sample for each access mode and backend among the class's PersistentVolumes. Those without a
// pass come first, in case a round leaves the node needing a reboot.
func (t *test) findSamples(ctx context.Context) ([]sample, error) {
	all, err := t.client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("listing PersistentVolumes: %w", err)
	}
	results, err := classfence.ReadResults(ctx, t.configMaps())
	if err != nil {
		return nil, err
	}

	sorts := sets.New[classfence.Sort]()
	for _, pv := range all.Items {
		if classfence.IsOfClass(&pv, t.class) && classfence.NeedsTest(&pv) {
			sorts.Insert(classfence.SortOf(&pv))
		}
	}
	t.sorts = slices.SortedFunc(maps.Keys(sorts), func(a, b classfence.Sort) int { return strings.Compare(b.String(), a.String()) })

	subject := classfence.Subject{Class: t.class, Kind: t.kind, Sorts: t.sorts}
	byOutcome := map[classfence.Outcome][]sample{}
	if results.NeedsExclusivePass(subject) {
		byOutcome[classfence.Failed] = []sample{{sort: classfence.SortOfClass(t.class)}}
	}
	for _, sort := range t.sorts {
		outcome := results.Of(subject, sort).Outcome
		byOutcome[outcome] = append(byOutcome[outcome], sample{sort: sort, lacksPass: outcome != classfence.Passed})
	}
	return slices.Concat(byOutcome[classfence.Unproven], byOutcome[classfence.Failed], byOutcome[classfence.Passed]), nil
}

// testSorts calls round for each access mode and backend that the class has, and returns the gravest exit code.
func (t *test) testSorts(ctx context.Context, round func(shape) (int, error)) (code int, err error) {
	samples, err := t.findSamples(ctx)
	if err != nil {
		return scratch.ExitError, err
	}
	if len(samples) == 0 {
		return round(shape{}) // the class has no volumes to imitate
	}

	// The driver chooses the backend of a scratch volume, so a round may test another sample than it was meant for.
	var tested []classfence.Sort
	isTested := func(s sample) bool {
		return slices.ContainsFunc(tested, func(sort classfence.Sort) bool { return sort.Covers(s.sort) })
	}
	for _, s := range samples {
		if err != nil || ctx.Err() != nil {
			break
		}
		if isTested(s) {
			continue
		}

		var last int
		last, err = round(shape{shared: s.sort.Shared, block: s.sort.Device})
		if outcome, _ := judge(t.seen); outcome != classfence.Unproven {
			tested = append(tested, t.seen.sort)
		}
		code = graver(code, last)
	}

	// A result for some of the volumes must not look like one for the whole class.
	for _, s := range slices.DeleteFunc(samples, isTested) {
		if s.lacksPass && len(tested) > 0 {
			t.Say("NOT TESTED: the class also has %s. Repeat the test: the driver chooses a volume's backend, and each result is kept. If the class no longer makes such volumes, use the power fence for them.", s.sort)
			code = cmp.Or(code, scratch.ExitInconclusive)
		}
	}
	return code, err
}
