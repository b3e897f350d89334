package fencetest

import (
	"reflect"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

func TestWrongCommandLinesExitWith2(t *testing.T) {
	for _, line := range []string{"tset", "test --fence=detach", "test a b", "test a --fence=power", "test a --fence=none", "test a --size=big", "test a --size=0", "test a --timeout=0"} {
		var out strings.Builder
		cmd := NewCommand()
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SetArgs(append(strings.Fields(line), "--kubeconfig="+t.TempDir()+"/missing"))
		if code := statuscmd.Exit(cmd.ExecuteContextC(t.Context())); code != scratch.ExitUsage {
			t.Errorf("%s: %d, %s", line, code, &out)
		}
	}
}

func TestUnsafeOrPointlessTestIsRefused(t *testing.T) {
	for want, change := range map[string]func(*world){
		"": func(w *world) {
			w.kind, w.installed.Container.Args = "", []string{"--class-fences", "a=none,fast=detach"}
		},
		"not known to have a fence": func(w *world) { w.kind, w.class.Provisioner = "", "nfs.csi.k8s.io" },
		`"detatch"`:                 func(w *world) { w.kind, w.class.Annotations = "", map[string]string{classfence.Annotation: "detatch"} },
		"driver.longhorn.io":        func(w *world) { w.class.Provisioner = "driver.longhorn.io" },
		"--image":                   func(w *world) { w.Image = "" },
		"PersistentVolume precious": func(w *world) {
			w.api.Add(&v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "precious"}, Spec: v1.PersistentVolumeSpec{StorageClassName: "fast"}})
		},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			change(w)
			wantError(t, w.prepare(t.Context()), want)
		})
	}
}

func TestOnlyAPassOnItsNodeReplacesAFailure(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		failing := passing()
		*failing.arrived = 70
		for _, step := range []struct {
			seen    evidence
			code    int
			refusal string
		}{{failing, scratch.ExitFailed, "--node=n1"}, {evidence{}, scratch.ExitInconclusive, "--node=n1"}, {passing(), 0, ""}} {
			wantError(t, w.createRecord(t.Context(), namespace), "")
			w.seen, w.record.Node, w.node = step.seen, "n1", "n2"
			if code, err := w.conclude(t.Context(), nil); code != step.code || err != nil {
				t.Fatalf("got %d, %v; want %d", code, err, step.code)
			}
			wantError(t, w.prepare(t.Context()), step.refusal)
		}
	})
}

func TestInconclusiveTestKeepsAPass(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		resultsAfter := func(seen evidence) classfence.Results {
			w.seen = seen
			wantError(t, w.store(t.Context()), "")
			results, err := classfence.ReadResults(t.Context(), w.configMaps())
			wantError(t, err, "")
			return results
		}
		passed := resultsAfter(passing())
		if after := resultsAfter(evidence{sort: w.seen.sort}); len(passed) == 0 || !reflect.DeepEqual(after, passed) {
			t.Errorf("the results were %v, and are %v", passed, after)
		}
	})
}
