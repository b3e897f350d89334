package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	yamlBlock = regexp.MustCompile("(?s)```yaml\n(.*?)```")
	agentLine = regexp.MustCompile(`agent: (\S+)`)
	// refusedAgent is a name in the table of refused agents.
	refusedAgent = regexp.MustCompile("`(fence_[a-z_0-9]+)\\*?`")
)

// checkPowerFile gives the parser an empty program in place of each agent that is not built in. None is run.
func checkPowerFile(t *testing.T, content string) error {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for _, m := range agentLine.FindAllStringSubmatch(content, -1) {
		if _, builtIn := agentspec.Lookup(m[1]); builtIn {
			continue
		}
		rig.Must(t, os.WriteFile(filepath.Join(dir, filepath.Base(m[1])), nil, 0o700))
		content = strings.ReplaceAll(content, m[0], "agent: "+filepath.Base(m[1]))
	}
	file := filepath.Join(dir, "power.yaml")
	rig.Must(t, os.WriteFile(file, []byte(content), 0o600))
	return power.CheckFile(file)
}

func TestExamplePowerFilesAreAccepted(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	seen := 0
	for path, text := range pages(t, root) {
		for _, block := range yamlBlock.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(block[1], "devices:") {
				continue
			}
			seen++
			if strings.Contains(block[1], "requireProof") {
				t.Errorf("%s: an example sets requireProof, whose default is the safe setting:\n%s", path, block[1])
			}
			if err := checkPowerFile(t, block[1]); err != nil {
				t.Errorf("%s: %v in\n%s", path, err, block[1])
			}
		}
	}
	if seen < 9 {
		t.Errorf("only %d power files were found", seen)
	}
}

func TestAgentsListedAsRefusedAreRefused(t *testing.T) {
	root, err := rig.Root()
	rig.Must(t, err)
	_, table, _ := strings.Cut(pages(t, root)[filepath.Join(root, "docs", "reference", "power-file.md")], "\n| Refused |")
	table, _, _ = strings.Cut(table, "\n\n")
	agents := refusedAgent.FindAllStringSubmatch(table, -1)
	if len(agents) == 0 {
		t.Fatal("docs/reference/power-file.md lists no refused agent")
	}
	for _, agent := range agents {
		err := checkPowerFile(t, "devices:\n  - node: n1\n    agent: "+agent[1]+"\n")
		if err == nil || !strings.Contains(err.Error(), "agent "+agent[1]) {
			t.Errorf("%s: %v", agent[1], err)
		}
	}
}
