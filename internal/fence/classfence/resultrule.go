package classfence

import (
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
)

// Subject is a class with the fence that it declares. Test results are looked up for a Subject.
type Subject struct {
	Class *storagev1.StorageClass
	Kind  Kind
	// Sorts has the access modes and backends that the class's volumes have.
	Sorts []Sort
}

// Of returns the test result that counts for a sort of volume, or the zero Result if there is none.
func (all Results) Of(s Subject, sort Sort) Result {
	// A failure outweighs any pass. One without a sort is from an earlier version, and counts for every sort.
	for _, r := range all.Failures(s.Class, s.Kind) {
		if r.Sort == nil || r.Sort.Covers(sort) || sort.Covers(*r.Sort) {
			return r
		}
	}

	// A pass counts only for the sort that was tested. A driver may fence a disk, but not a share of the same class.
	settings := ResultKey(s.Class, s.Kind)
	for key, r := range all {
		if r.Outcome == Passed && strings.HasPrefix(key, settings) && s.testedSort(r).Covers(sort) {
			return r
		}
	}

	return Result{}
}

// testedSort returns the sort for which a pass counts. A pass from an earlier version names none. Its claim was
// ReadWriteOnce, so it counts for the class's only sort of such volumes, or else for what the class's settings describe.
func (s Subject) testedSort(r Result) Sort {
	if r.Sort != nil {
		return *r.Sort
	}

	ofClass := SortOfClass(s.Class)
	exclusive := s.exclusiveSorts()
	if len(exclusive) == 1 && exclusive[0].Share == ofClass.Share {
		return exclusive[0]
	}
	return ofClass
}

func (s Subject) exclusiveSorts() []Sort {
	return slices.DeleteFunc(slices.Clone(s.Sorts), func(sort Sort) bool { return sort.Shared })
}

// addSorts returns new entries for those results of the class that an earlier version stored without a sort. Without
// them, the next test of one sort would replace the pass or the failure of another.
func (all Results) addSorts(s Subject) Results {
	added := Results{}
	settings := ResultKey(s.Class, s.Kind)

	if r := all[settings]; r.Outcome == Passed && r.Sort == nil {
		r.Sort = new(s.testedSort(r))
		if key := sortKey(settings, *r.Sort); all[key].Outcome == Unproven {
			added[key] = r
		}
	}

	for _, key := range all.failedKeys(s.Kind) {
		r := all[key]
		applies := key == settings || r.isOfClass(s.Class)
		if !applies || r.Sort != nil {
			continue
		}

		for _, sort := range s.exclusiveSorts() {
			r.Sort = &sort
			added[sortKey(key, sort)] = r
		}
	}

	return added
}

// Failures returns the failed tests of a class: those with its settings, and those with its name. An edit of the class
// thus does not make a failed fence usable again.
func (all Results) Failures(class *storagev1.StorageClass, kind Kind) (failures []Result) {
	for _, key := range all.failedKeys(kind) {
		if r := all[key]; r.isOfClass(class) || strings.HasPrefix(key, ResultKey(class, kind)) {
			failures = append(failures, r)
		}
	}
	return failures
}

// NeedsExclusivePass reports whether a class without ReadWriteOnce volumes has a failure that only their pass ends.
func (all Results) NeedsExclusivePass(s Subject) bool {
	hasNoSort := func(r Result) bool { return r.Sort == nil }
	return len(s.exclusiveSorts()) == 0 && slices.ContainsFunc(all.Failures(s.Class, s.Kind), hasNoSort)
}

// findFailureOf returns the key of a failed test that may concern the driver, whatever its class, or "".
func (all Results) findFailureOf(driver string, kind Kind) string {
	for _, key := range all.failedKeys(kind) {
		if all[key].mayBeOf(driver) {
			return key
		}
	}
	return ""
}

func (all Results) failedKeys(kind Kind) (keys []string) {
	for key, r := range all {
		if r.Outcome == Failed && strings.HasPrefix(key, string(kind)+"-") {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// mayBeOf reports whether a result may be that of a driver. Results of earlier versions name none.
func (r Result) mayBeOf(driver string) bool { return r.Driver == "" || r.Driver == driver }

func (r Result) isOfClass(class *storagev1.StorageClass) bool {
	return r.Class != "" && r.Class == class.Name && r.mayBeOf(DriverOf(class))
}

// ends reports whether r is a pass of the sort that has failed. A failure without a sort was one of a ReadWriteOnce claim.
func (r Result) ends(failure Result) bool {
	if r.Outcome != Passed {
		return false
	}
	if failure.Sort == nil {
		return !r.Sort.Shared
	}
	return r.Sort.Covers(*failure.Sort)
}

// changesFor returns the entries of the ConfigMap that a new result writes. The result must have a sort.
func (all Results) changesFor(class *storagev1.StorageClass, kind Kind, r Result) Results {
	settings := ResultKey(class, kind)
	changes := Results{sortKey(settings, *r.Sort): r}

	for _, key := range all.failedKeys(kind) {
		failure := all[key]
		if !r.ends(failure) {
			continue
		}

		if strings.HasPrefix(key, settings) {
			changes[key] = r
		} else if failure.isOfClass(class) {
			// The class has passed with new settings. The failure no longer follows its name, but stays for the old settings.
			failure.Class = ""
			failure.Driver = r.Driver
			changes[key] = failure
		}
	}
	return changes
}
