package initcmd

import (
	"errors"
	"os"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

func TestNothingIsOverwrittenWithoutForce(t *testing.T) {
	serve(t, clusters["talos-proxmox"])
	t.Chdir(t.TempDir())
	must(t, os.WriteFile(powerFile, []byte("mine"), 0o644))
	_, stderr := run(t, 1, "--dir=.")
	if files, _ := os.ReadDir("."); len(files) != 1 || contentOf(t, powerFile) != "mine" || !strings.Contains(stderr, "--force") {
		t.Errorf("the directory has %v after %s", files, stderr)
	}
	run(t, 0, "--dir=.", "--force")
	info, err := os.Stat(powerFile)
	must(t, err)
	if files, _ := os.ReadDir("."); len(files) != 2 || info.Mode() != 0o600 || contentOf(t, powerFile) == "mine" {
		t.Errorf("after --force the directory has %v, and the power file has mode %v", files, info.Mode())
	}
}

func TestEachFileCanBeRedirected(t *testing.T) {
	serve(t, clusters["eks"])
	for _, output := range outputs {
		stdout, stderr := run(t, 0, "--image=registry.example.com/ha-sidecar:0.2.0", "-o", output)
		if stdout != contentOf(t, "testdata/eks/"+output+".yaml") || !strings.Contains(stderr, "What stays unprotected") {
			t.Errorf("-o %s prints\n%s\nand reports\n%s", output, stdout, stderr)
		}
	}
}

func TestOutletsAreAddedToAnInstallationWithoutNewValues(t *testing.T) {
	serve(t, clusters["k3s-longhorn"])
	t.Chdir(t.TempDir())
	const next = "\nNext: kubectl ha-sidecar power apply ha/power.yaml\n"

	// The second run finds the file, and leads on to the same step.
	for _, code := range []int{0, 1} {
		if stdout, _ := run(t, code, "--agent=outlet", "-o", "power", "--dir=ha"); !strings.HasSuffix(stdout, next) {
			t.Errorf("init ends with\n%s", stdout)
		}
	}
	if files, _ := os.ReadDir("ha"); len(files) != 1 {
		t.Errorf("init has written %v", files)
	}

	if _, err := power.ReadFileForImage("ha/power.yaml"); err == nil {
		t.Error("the file is accepted with its blanks")
	}
	filled := strings.NewReplacer("agent: ''", "agent: fence_netio", "''", "x").Replace(contentOf(t, "ha/power.yaml"))
	for _, plug := range []string{"1", "2", "3"} {
		filled = strings.Replace(filled, "plug: x", "plug: "+plug, 1)
	}
	must(t, os.WriteFile("ha/power.yaml", []byte(filled), 0o600))
	content, err := power.ReadFileForImage("ha/power.yaml")
	must(t, err)
	if strings.Count(filled, "outlet: true") != 3 || !power.NeedsLargerImage(content) {
		t.Errorf("want three outlets that need the larger image:\n%s", filled)
	}
}

func TestFailedListGivesNoPlan(t *testing.T) {
	serve(t, func(w *world) { w.failures = map[string]error{"pods": apierrors.NewInternalError(errors.New("etcd"))} })
	if stdout, stderr := run(t, 1); stdout != "" || !strings.Contains(stderr, "listing pods") {
		t.Errorf("init prints %q and %q", stdout, stderr)
	}
}

func TestWrongCommandLinesAreRefused(t *testing.T) {
	serve(t, func(*world) {})
	t.Chdir(t.TempDir())
	for line, want := range map[string]string{
		"eks": "eks", "--agent=ipmi": "redfish, proxmox", "-o yaml": "values or power", "-o values --dir=ha": "one of them", "--force": "needs --dir",
		"--image=https://example.com/ha": "--image", "--image=ha:": "--image", "-n Shop": "--namespace", "--dir=~/ha": "$HOME",
	} {
		if _, stderr := run(t, 2, strings.Fields(line)...); !strings.Contains(stderr, want) {
			t.Errorf("%s: %q lacks %q", line, stderr, want)
		}
	}
}
