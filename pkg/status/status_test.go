package status

import (
	"flag"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var rewrite = flag.Bool("rewrite", false, "write testdata/v1.txt")

// describe lists the JSON fields of a struct, and then those of the structs in it that are not listed yet.
func describe(out *strings.Builder, t reflect.Type, listed map[reflect.Type]bool) {
	for t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || t == reflect.TypeFor[time.Time]() || listed[t] {
		return
	}
	listed[t] = true
	fmt.Fprintf(out, "\n%s\n", t.Name())
	for field := range t.Fields() {
		fmt.Fprintf(out, "  %s %s\n", field.Tag.Get("json"), field.Type)
	}
	for field := range t.Fields() {
		describe(out, field.Type, listed)
	}
}

// Scripts read these names, and a plugin reads them from leaders of other versions.
func TestVersion1IsUnchanged(t *testing.T) {
	const path = "testdata/v1.txt"
	var got strings.Builder
	fmt.Fprintln(&got, APIVersion, Path, AnnotationLastMove)
	fmt.Fprintln(&got, Moves, Delayed, Blocked, Unknown)
	fmt.Fprintln(&got, Eviction, Fence, PowerFence, MachineOff)
	fmt.Fprintln(&got, LostPath, DeadNode)
	fmt.Fprintln(&got, PodScheduled, PodStarted, PodReady)
	fmt.Fprintln(&got, Waiting, Refused, Observed, Holding, Evicting, Fencing, Deleting, Detaching)
	fmt.Fprintln(&got, NoLeader, NoEndpoint, Unreachable, OneReplica, LeaseBlocked, NotEnforcing, MissingPermission, FenceUnusable, UnknownDriver)
	fmt.Fprintln(&got, PowerDeviceUnreachable, TimeoutExceedsDrain, HoldNotTolerated, UnknownAnnotation, MisplacedAnnotation, InvalidAnnotation)
	listed := map[reflect.Type]bool{}
	describe(&got, reflect.TypeFor[Status](), listed)
	describe(&got, reflect.TypeFor[Report](), listed)
	describe(&got, reflect.TypeFor[History](), listed)
	describe(&got, reflect.TypeFor[Drill](), listed)
	if *rewrite {
		if err := os.WriteFile(path, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if diff := cmp.Diff(string(want), got.String()); diff != "" || err != nil {
		t.Errorf("version 1 may only gain fields and values; if it has, run with -rewrite: %v\n%s", err, diff)
	}
}
