package inject

import (
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"
)

const chartTablesFile = "../../../deploy/kubernetes/ha-sidecar/files/upstream-flags.yaml"

// chartTables returns the tables of flags.go in the form that the chart's _upstreamflags.tpl reads.
func chartTables() map[string]any {
	// These would need a mount or a role that the chart does not give to the container.
	refused := []string{"csi-address", "kubeconfig", "master"}
	// The chart handles these itself.
	gateFlags := []string{"feature-gates", "enable-volume-group-snapshots"}
	// These apply to the whole process, but the chart has no value that could be set instead.
	passedOn := []string{"logging-format", "node-deployment"}

	names := map[controller]map[string]string{}
	for _, c := range replacing {
		names[c] = translatedNames(c)
		for _, name := range passedOn {
			names[c][name] = name
		}
	}
	names[resizer]["resize-timeout"] = "resize-timeout"
	names[resizer]["modify-timeout"] = "modify-timeout"

	leftOut := slices.Concat(slices.Collect(maps.Keys(processFlags)), separateFlags, droppedFlags)
	leftOut = filter(leftOut, func(name string) bool { return !slices.Contains(slices.Concat(refused, gateFlags, passedOn), name) })
	slices.Sort(leftOut)

	return map[string]any{
		"names": names, "leftOut": leftOut, "refused": refused,
		"replacedByUserFlag": replacedByUserFlag(), "resizerTimeout": upstreamDefaults[resizer]["timeout"],
	}
}

func TestChartHasTheSameTablesOfFlags(t *testing.T) {
	tables, err := yaml.Marshal(chartTables())
	must(t, err)
	want := "# Generated from internal/cli/inject/flags.go by `make generate`. Do not edit.\n" + string(tables)

	if *rewrite {
		must(t, os.WriteFile(chartTablesFile, []byte(want), 0o644))
	}
	if diff := cmp.Diff(want, contentOf(t, chartTablesFile)); diff != "" {
		t.Errorf("%s is stale: run make generate (-want +got):\n%s", chartTablesFile, diff)
	}
}
