//go:build integration && real

package conformance

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/onsi/ginkgo/v2/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// runSuite runs the specs and returns their report. It leaves suite.log and report.json in dir.
func runSuite(ctx context.Context, t *testing.T, world *rig.Rig, dir string) types.Report {
	t.Helper()
	args := []string{
		"run", "--no-color", "--silence-skips", fmt.Sprint("--procs=", *procs), "--timeout=" + suiteBound.String(), "--focus=" + *focus,
		"--output-dir=" + dir, "--json-report=report.json",
	}
	for _, excluded := range exclusions {
		args = append(args, "--skip="+excluded.specs.String())
	}
	args = append(args, program(t, "e2e.test"), "--", "-kubeconfig="+world.Cluster.Kubeconfig(), "-kubectl-path="+program(t, "kubernetes/kubectl"))
	cmd := suiteCommand(ctx, t, "ginkgo", append(args, driverFlags(t)...)...)
	log, err := os.Create(filepath.Join(dir, "suite.log"))
	rig.Must(t, err)
	defer log.Close()
	cmd.Stdout = io.MultiWriter(log, os.Stdout)
	cmd.Stderr = cmd.Stdout
	// The kernel sends Pdeathsig when the starting thread ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := cmd.Run(); err != nil {
		t.Errorf("running the suite: %v", err)
	}
	content, err := os.ReadFile(filepath.Join(dir, "report.json"))
	rig.Must(t, err)
	var reports [1]types.Report
	rig.Must(t, json.Unmarshal(content, &reports))
	return reports[0]
}

// undefinedSpecs returns the suite's own list of the groups of specs that it does not define for the driver
// definitions, each with its reason. These are in no report.
func undefinedSpecs(ctx context.Context, t *testing.T) []byte {
	t.Helper()
	cmd := suiteCommand(ctx, t, "e2e.test", append(driverFlags(t), "-list-labels")...)
	cmd.Env = append(cmd.Env, "DEBUG_STORAGE_TESTSUITE=1")
	out, err := cmd.Output()
	rig.Must(t, err)
	// The lines do not name the definition, so many occur twice.
	lines := regexp.MustCompile(`(?m)^Skipping registration: .*\n`).FindAllString(string(out), -1)
	slices.Sort(lines)
	return []byte(strings.Join(slices.Compact(lines), ""))
}

func suiteCommand(ctx context.Context, t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(ctx, program(t, name), args...)
	// The suite gets none of the user's SSH keys, proxies and clusters.
	cmd.Env = []string{"HOME=" + t.TempDir()}
	// Ginkgo's processes would outlive it, but not their PID namespace.
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// driverFlags describe the driver and its images to the suite.
func driverFlags(t *testing.T) []string {
	t.Helper()
	dir, err := filepath.Abs("testdata")
	rig.Must(t, err)
	definitions, err := filepath.Glob(filepath.Join(dir, "*.driver.yaml"))
	rig.Must(t, err)
	flags := []string{"-provider=skeleton", "-repo-root=" + dir, "-kube-test-repo-list=" + filepath.Join(dir, "registries.yaml")}
	for _, definition := range definitions {
		flags = append(flags, "-storage.testdriver="+definition)
	}
	return flags
}

func program(t *testing.T, name string) string {
	t.Helper()
	path, err := rig.Program(name)
	if err != nil {
		t.Fatalf("bin/%s is missing: run make suite NAME=conformance", name)
	}
	return path
}
