package docs

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/chartcmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/confirmoff"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/drill"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/fencetest"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/initcmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/inject"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/powercmd"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/release"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	history       = regexp.MustCompile(`\bADR \d+|\b[Cc]ommit [0-9a-f]{7}\b`)
	quotedValue   = regexp.MustCompile("`((?:cluster|driver|sidecar|provisioner|failover|nodeMonitor|monitoring|rbac)(?:\\.[a-zA-Z]+)+)[`:=]")
	pluginCommand = regexp.MustCompile(`(?m)^ *kubectl ha-sidecar ([^#|&>\n]+)`)
	forDevelopers = regexp.MustCompile(`^(adr|development)/`)
	modeLine      = regexp.MustCompile("^# .*\n\n\\*For (`ha-sidecar cluster`|the sidecar|`ha-sidecar cluster` and the sidecar)\\.\\*\n")
)

// manual returns the repository's root, and the pages for users by their paths.
func manual(t *testing.T) (string, map[string]string) {
	t.Helper()
	root, err := rig.Root()
	rig.Must(t, err)
	all := pages(t, root)
	maps.DeleteFunc(all, func(path, _ string) bool {
		name, inDocs := strings.CutPrefix(path, docsDir(root))
		return !inDocs || forDevelopers.MatchString(name)
	})
	return root, all
}

// docsDir ends with a slash.
func docsDir(root string) string { return filepath.Join(root, "docs") + "/" }

func TestIndexListsEachPageOfTheManual(t *testing.T) {
	root, all := manual(t)
	index := filepath.Join(root, "docs", "README.md")
	for path := range all {
		if path != index && !strings.Contains(all[index], "]("+strings.TrimPrefix(path, docsDir(root))+")") {
			t.Errorf("docs/README.md does not list %s", path)
		}
	}
}

func TestEachPageNamesItsMode(t *testing.T) {
	root, all := manual(t)
	delete(all, docsDir(root)+"README.md")
	for path, text := range all {
		m := modeLine.FindStringSubmatch(text)
		if m == nil {
			t.Errorf("%s does not say below its title which mode it is for", path)
		} else if (m[1] == "the sidecar") != strings.HasPrefix(path, docsDir(root)+"sidecar/") {
			t.Errorf("%s is for %s: docs/sidecar has exactly the pages that are only for the sidecar", path, m[1])
		}
	}
}

func TestManualHasNoHistory(t *testing.T) {
	_, all := manual(t)
	for path, text := range all {
		if found := history.FindString(text); found != "" {
			t.Errorf("%s cites %s: state the fact in place", path, found)
		}
	}
}

func TestChartValuesNamedExist(t *testing.T) {
	root, all := manual(t)
	all["README.md"] = pages(t, root)[filepath.Join(root, "README.md")]
	values := chartValues(t, root)
	// The recipes name the values of vendors' charts.
	delete(all, filepath.Join(root, "docs", "sidecar", "recipes.md"))
	seen := 0
	for path, text := range all {
		for _, m := range quotedValue.FindAllStringSubmatch(text, -1) {
			seen++
			if _, found, _ := unstructured.NestedFieldNoCopy(values, strings.Split(m[1], ".")...); !found {
				t.Errorf("%s: the chart has no value %s", path, m[1])
			}
		}
	}
	if seen < 20 {
		t.Errorf("only %d values are named", seen)
	}
}

// parsePluginCommand checks a command line without running it.
func parsePluginCommand(line string) error {
	plugin := &cobra.Command{Use: "plugin"}
	plugin.AddCommand(initcmd.New(), inject.New(nil), statuscmd.New(), confirmoff.NewCommand(), fencetest.NewCommand())
	plugin.AddCommand(powercmd.New(powercmd.Files{}), powercmd.NewCheck(powercmd.Files{}), chartcmd.New(), drill.New())
	cmd, args, err := plugin.Find(strings.Fields(line))
	if err != nil {
		return err
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	return cmd.ValidateArgs(cmd.Flags().Args())
}

func TestPluginAcceptsTheCommandsOfTheManual(t *testing.T) {
	_, all := manualAndReadmes(t)
	seen := 0
	for path, text := range all {
		for _, m := range pluginCommand.FindAllStringSubmatch(text, -1) {
			seen++
			if err := parsePluginCommand(m[1]); err != nil {
				t.Errorf("%s: %s: %v", path, m[0], err)
			}
		}
	}
	if seen < 6 {
		t.Errorf("only %d commands were found", seen)
	}
}

func TestDrillOptsInAndHasTheNamesThatTheManualUses(t *testing.T) {
	root, all := manual(t)
	content, err := os.ReadFile(filepath.Join(root, "docs", "drill.yaml"))
	rig.Must(t, err)
	var set appsv1.StatefulSet
	rig.Must(t, yaml.UnmarshalStrict(content, &set))
	if set.Annotations[volume.ScopeKey] != "enabled" {
		t.Errorf("the drill does not opt in: %v", set.Annotations)
	}
	claim := set.Spec.VolumeClaimTemplates[0]
	for _, want := range []string{"pod/" + set.Name + "-0", "pvc/" + claim.Name + "-" + set.Name + "-0"} {
		if !strings.Contains(all[filepath.Join(root, "docs", "operate", "drill.md")], want) {
			t.Errorf("docs/operate/drill.md lacks %q", want)
		}
	}
}

func TestReadmeAndGuideEnforceWithTheCommandThatStatusPrints(t *testing.T) {
	root, all := manualAndReadmes(t)
	want := release.Upgrade(release.DefaultName, release.DefaultName, "failover.mode=enforce")

	for _, name := range []string{"README.md", "docs/guide.md"} {
		if !strings.Contains(all[filepath.Join(root, name)], "\n"+want+"\n") {
			t.Errorf("%s lacks the line %s", name, want)
		}
	}
}
