package docs

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	// fencedBlock matches a code block with its indentation, whatever its language.
	fencedBlock = regexp.MustCompile("(?ms)^( *)```[a-z]*\n(.*?)^ *```")
	// wholeFile matches the comment with which a block names the file that it is.
	wholeFile = regexp.MustCompile(`^ *# [\w-]+\.yaml\n`)
	// inlineMap matches a key and its settings within a sentence.
	inlineMap = regexp.MustCompile("`([\\w-]+): \\{")
	setFlag   = regexp.MustCompile(`--set(?:-json)? ['"]?([\w.\\/-]+)[\[=]`)
)

// subchartKeys have our values in a parent chart.
var subchartKeys = []string{"haSidecar", "ha-sidecar"}

func chartValues(t *testing.T, root string) (values map[string]any) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(root, "deploy", "kubernetes", "ha-sidecar", "values.yaml"))
	rig.Must(t, err)
	rig.Must(t, yaml.Unmarshal(content, &values))
	return values
}

// manualAndReadmes returns the repository's root, and all pages from which a user copies commands.
func manualAndReadmes(t *testing.T) (string, map[string]string) {
	t.Helper()
	root, all := manual(t)
	for _, name := range []string{"README.md", "CHANGELOG.md", "deploy/kubernetes/ha-sidecar/README.md"} {
		content, err := os.ReadFile(filepath.Join(root, name))
		rig.Must(t, err)
		all[filepath.Join(root, name)] = string(content)
	}
	return root, all
}

// keysToAppend returns those of a values file's top-level keys that a page shows with their settings, outside a whole file.
func keysToAppend(page string, keys []string) (found []string) {
	for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
		indent, content := block[1], block[2]
		if wholeFile.MatchString(content) {
			continue
		}

		for line := range strings.Lines(content) {
			key, _, isSetting := strings.Cut(strings.TrimPrefix(line, indent), ":")
			if isSetting && slices.Contains(keys, key) {
				found = append(found, key)
			}
		}
	}

	for _, m := range inlineMap.FindAllStringSubmatch(page, -1) {
		if slices.Contains(keys, m[1]) {
			found = append(found, m[1])
		}
	}
	return found
}

// A second failover: in a values file replaces the first, so a reader who appends one turns enforce off.
func TestNoPageShowsValuesToAppend(t *testing.T) {
	root, all := manualAndReadmes(t)
	keys := slices.AppendSeq(slices.Clone(subchartKeys), maps.Keys(chartValues(t, root)))

	for path, text := range all {
		for _, key := range keysToAppend(text, keys) {
			t.Errorf("%s: appended to a values file, this %s: would replace the first. Show --set, or the line to edit", path, key)
		}
	}
}

func TestValuesToAppendAreFound(t *testing.T) {
	for page, want := range map[string]bool{
		"```yaml\nfailover:\n  nodeFailure: lease\n```\n":                   true,
		"```\nother: 1\nfailover: {nodeFailure: lease}\n```\n":              true,
		"1. Add:\n\n   ```yaml\n   failover:\n     scope: all\n   ```\n":    true,
		"Add `failover: {mode: enforce}` to the values.\n":                  true,
		"```yaml\n# my-values.yaml\nfailover:\n  mode: enforce\n```\n":      false,
		"```yaml\nspec:\n  failover: true\n```\n":                           false,
		"```\nhelm upgrade --set failover.mode=enforce\n```\nfailover: x\n": false,
	} {
		if got := keysToAppend(page, []string{"failover"}); (len(got) > 0) != want {
			t.Errorf("found %v in\n%s", got, page)
		}
	}
}

// hasValue reports whether a path leads to a value. Below an empty map, such as cluster.fences, the keys are the user's.
func hasValue(values map[string]any, path []string) bool {
	value, found := values[path[0]]
	if !found || len(path) == 1 {
		return found
	}

	below, isMap := value.(map[string]any)
	if !isMap {
		return false
	}
	return len(below) == 0 || hasValue(below, path[1:])
}

func TestValuesThatCommandsSetExist(t *testing.T) {
	root, all := manualAndReadmes(t)
	values := chartValues(t, root)
	// These belong to the charts of Longhorn and Ceph, and to a parent chart.
	foreign := regexp.MustCompile(`^(defaultSettings\.|drivers\.|haSidecar\.enabled$)`)

	seen := 0
	for path, text := range all {
		for _, m := range setFlag.FindAllStringSubmatch(text, -1) {
			seen++
			if !foreign.MatchString(m[1]) && !hasValue(values, strings.Split(strings.TrimPrefix(m[1], "haSidecar."), ".")) {
				t.Errorf("%s: the chart has no value %s", path, m[1])
			}
		}
	}
	if seen < 20 {
		t.Errorf("only %d values are set", seen)
	}
}
