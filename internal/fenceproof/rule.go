package fenceproof

import (
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/classfence"
)

// Subject is the fence of a class.
type Subject struct {
	Class *storagev1.StorageClass
	Kind  classfence.Kind
	// Sorts are those of the class's volumes.
	Sorts []classfence.Sort
}

// Of returns the result that counts for a sort of volume, or zero. A failure outweighs any pass.
func (all Results) Of(s Subject, sort classfence.Sort) Result {
	for _, r := range all.Failures(s.Class, s.Kind) {
		if r.Sort == nil || r.Sort.Covers(sort) || sort.Covers(*r.Sort) {
			return r
		}
	}
	settings := Key(s.Class, s.Kind)
	for key, r := range all {
		if r.Outcome == Passed && strings.HasPrefix(key, settings) && s.testedSort(r).Covers(sort) {
			return r
		}
	}
	return Result{}
}

// testedSort guesses for a pass that names none. Its claim was ReadWriteOnce, so it counts for such volumes if they are
// all alike. Otherwise it counts only for what the settings of the class say.
func (s Subject) testedSort(r Result) classfence.Sort {
	if r.Sort != nil {
		return *r.Sort
	}
	if exclusive := slices.DeleteFunc(slices.Clone(s.Sorts), func(sort classfence.Sort) bool { return sort.Shared }); len(exclusive) == 1 {
		return exclusive[0]
	}
	return classfence.SortOfClass(s.Class)
}

// Failures returns those of a class's settings, and those of its name, whatever was edited since.
func (all Results) Failures(class *storagev1.StorageClass, kind classfence.Kind) (failures []Result) {
	for _, key := range all.failedKeys(kind) {
		if r := all[key]; r.isOfClass(class) || strings.HasPrefix(key, Key(class, kind)) {
			failures = append(failures, r)
		}
	}
	return failures
}

// hasFailureOf reports whether the fence has failed for any class that may have a driver.
func (all Results) hasFailureOf(driver string, kind classfence.Kind) bool {
	return slices.ContainsFunc(all.failedKeys(kind), func(key string) bool { return all[key].mayBeOf(driver) })
}

func (all Results) failedKeys(kind classfence.Kind) (keys []string) {
	for key, r := range all {
		if r.Outcome == Failed && strings.HasPrefix(key, string(kind)+"-") {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

func (r Result) mayBeOf(driver string) bool { return r.Driver == "" || r.Driver == driver }

func (r Result) isOfClass(class *storagev1.StorageClass) bool {
	return r.Class != "" && r.Class == class.Name && r.mayBeOf(classfence.DriverOf(class))
}

// ends reports whether a result is a pass of what has failed. A failure without a sort was one of a ReadWriteOnce claim.
func (r Result) ends(failure Result) bool {
	if r.Outcome != Passed {
		return false
	}
	if failure.Sort == nil {
		return !r.Sort.Shared
	}
	return r.Sort.Covers(*failure.Sort)
}

// changesFor returns the entries that a new result with a sort writes.
func (all Results) changesFor(class *storagev1.StorageClass, kind classfence.Kind, r Result) Results {
	settings := Key(class, kind)
	changes := Results{sortKey(settings, *r.Sort): r}
	summary := r
	for _, key := range slices.Backward(all.failedKeys(kind)) {
		switch failure, same := all[key], strings.HasPrefix(key, settings); {
		case same && r.ends(failure):
			changes[key] = r
		case same:
			summary = failure
		case failure.isOfClass(class) && r.ends(failure):
			failure.Class, failure.Driver = "", r.Driver // it still stands for the earlier settings
			changes[key] = failure
		}
	}
	changes[settings] = summary
	return changes
}
