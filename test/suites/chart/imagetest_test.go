//go:build integration

package chart

import (
	"io"
	"slices"
	"testing"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
)

func TestImageTestPassesOnlyIfTheProgramAcceptsAllFlags(t *testing.T) {
	t.Parallel()
	var job batchv1.Job
	read(t, parse(t, renderWithValues(t, injected(t, diskDriver(t), "-o=values"))), "Job", &job)
	test := job.Spec.Template.Spec.Containers[0]
	if test.Image != "ha-sidecar:test" || job.Annotations["helm.sh/hook"] != "pre-install,pre-upgrade" || !slices.Contains(test.Args, "--attacher-timeout=600s") {
		t.Fatalf("the hook %v runs %s with %q", job.Annotations, test.Image, test.Args)
	}

	if code := app.Main(t.Context(), test.Args, io.Discard, t.Output()); code != 0 {
		t.Errorf("the test exits with %d for %q", code, test.Args)
	}
	for _, wrong := range []string{"--of-a-later-version", "--fence=bogus", "--failover-mode=on", "--feature-gates=Vendor=true", "--logging-format=xml"} {
		args := slices.Insert(slices.Clone(test.Args), len(test.Args)-1, wrong)
		if app.Main(t.Context(), args, io.Discard, io.Discard) == 0 {
			t.Errorf("the test passes with %s", wrong)
		}
	}
}
