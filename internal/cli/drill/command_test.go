package drill

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"
)

func TestDrillNeedsNoEditing(t *testing.T) {
	for arg, class := range map[string]string{"fast": "fast", " Fast ": "fast", "no": "no", "1e3": "1e3", "a b": "", "": ""} {
		var out strings.Builder
		cmd := New()
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetOut(&out)
		cmd.SetArgs([]string{arg})
		if err := cmd.Execute(); (err != nil) != (class == "") {
			t.Errorf("%q: %v", arg, err)
		}
		if class == "" {
			continue
		}

		var set appsv1.StatefulSet
		if err := yaml.UnmarshalStrict([]byte(out.String()), &set); err != nil || *set.Spec.VolumeClaimTemplates[0].Spec.StorageClassName != class {
			t.Errorf("%q: %v\n%s", arg, err, &out)
		}
	}
}

func TestWrongCommandLineIsRefusedByName(t *testing.T) {
	for line, want := range map[string]string{
		"":                       "add --run",
		"fast slow":              "not the name of a StorageClass",
		"fast --node=n1":         "--node needs --run",
		"--run -o wide":          "use json or yaml",
		"--run --timeout=5s":     "give at least 20s",
		"--run --size=0":         "--size must be positive",
		"--run --run-as-user=-1": "must not be negative",
	} {
		cmd := New()
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(append([]string{}, strings.Fields(line)...))

		if err := cmd.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("drill %s: %v, want %q", line, err, want)
		}
	}
}
