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
