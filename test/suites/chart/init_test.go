//go:build integration

package chart

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	offeredLine  = regexp.MustCompile(`(?m)^( *)#(\S)`)
	offeredFence = regexp.MustCompile(`fence test (\S+) --fence=(\w+)`)
	unfilledLine = regexp.MustCompile(`(\w+): '' # FILL IN.*`)
)

// forEachOutputOfInit passes the golden files of internal/cli/initcmd.
func forEachOutputOfInit(t *testing.T, test func(t *testing.T, values, power string)) {
	t.Helper()
	root, err := rig.Root()
	must(t, err)
	dirs, err := filepath.Glob(filepath.Join(root, "internal", "cli", "initcmd", "testdata", "*"))
	if len(dirs) < 7 {
		t.Fatalf("the clusters are %v: %v", dirs, err)
	}
	for _, dir := range dirs {
		values, err := os.ReadFile(filepath.Join(dir, "values.yaml"))
		must(t, err)
		power, err := os.ReadFile(filepath.Join(dir, "power.yaml"))
		must(t, err)
		t.Run(filepath.Base(dir), func(t *testing.T) { test(t, string(values), string(power)) })
	}
}

func saveAs(t *testing.T, name, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	must(t, os.WriteFile(file, []byte(content), 0o600))
	return file
}

// fillPowerFile does what the user is asked to, except on the line with the number forgotten.
func fillPowerFile(power string, forgotten int) string {
	examples := map[string]string{"ip": "127.0.0.#", "username": "fence", "password": `pass\#`, "token": "fence@pve!ha=#", "plug": "10#"}
	lines := strings.Split(power, "\n")
	for i, line := range lines {
		if match := unfilledLine.FindStringSubmatch(line); match != nil && i+1 != forgotten {
			lines[i] = strings.Replace(line, "''", "'"+strings.ReplaceAll(examples[match[1]], "#", fmt.Sprint(i))+"'", 1)
		}
	}
	return strings.Join(lines, "\n")
}

func TestPowerFileOfInitPassesOnlyOnceItIsFilledIn(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // a program named aws would stand in for the built-in agent
	forEachOutputOfInit(t, func(t *testing.T, _, file string) {
		must(t, power.CheckFile(saveAs(t, "power.yaml", fillPowerFile(file, 0))))
		for i, line := range strings.Split(file, "\n") {
			if !unfilledLine.MatchString(line) {
				continue
			}
			err := power.CheckFile(saveAs(t, "power.yaml", fillPowerFile(file, i+1)))
			if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("line %d:", i+1)) {
				t.Errorf("with line %d forgotten: %v", i+1, err)
			}
		}
	})
}

func TestValuesOfInitRenderAndStartTheProgram(t *testing.T) {
	t.Parallel()
	forEachOutputOfInit(t, func(t *testing.T, values, power string) {
		args := acceptedArgs(t, values, power)
		declares := regexp.MustCompile(`^--(class-fences|power-config)`).MatchString
		if !slices.Contains(args, "--failover-mode=observe") || slices.ContainsFunc(args, declares) {
			t.Errorf("as printed, the arguments are %v", args)
		}

		everything := strings.Replace(offeredLine.ReplaceAllString(values, "$1$2"), "mode: observe", "mode: enforce", 1)
		if strings.Contains(everything, ":ACCOUNT:") {
			out, err := helm(t, "template", "ha-sidecar", path(t), "-f", saveAs(t, "values.yaml", everything))
			if err == nil || !strings.Contains(out, "the ARN of your IAM role") {
				t.Errorf("with the example role: %v: %.300s", err, out)
			}
			everything = strings.Replace(everything, ":ACCOUNT:", ":123456789012:", 1)
		}
		args = acceptedArgs(t, everything, fillPowerFile(power, 0))
		want := []string{"--failover-mode=enforce"}
		for _, fence := range offeredFence.FindAllStringSubmatch(values, -1) {
			want = append(want, "--class-fences="+fence[1]+"="+fence[2])
		}
		if strings.Contains(power, "agent:") {
			want = append(want, "--power-config=/etc/ha-sidecar/power/power.yaml")
		}
		for _, arg := range want {
			if !slices.Contains(args, arg) {
				t.Errorf("with every line uncommented, %s is not in %v", arg, args)
			}
		}
	})
}

func TestValuesOfInitTakeAFenceFromTheCommandLine(t *testing.T) {
	t.Parallel()
	forEachOutputOfInit(t, func(t *testing.T, values, _ string) {
		out, err := helm(t, "template", "ha-sidecar", path(t), "-f", saveAs(t, "values.yaml", values), "--set=cluster.fences.fast=detach,"+powerSecret)
		if err != nil || !strings.Contains(out, "--class-fences=fast=detach") {
			t.Errorf("%v: %.300s", err, out)
		}
	})
}

// acceptedArgs returns the Deployment's arguments. The program must get past them and the node monitor's, to a
// kubeconfig that is missing.
func acceptedArgs(t *testing.T, values, power string) []string {
	t.Helper()
	program, err := rig.Program("ha-sidecar")
	must(t, err)
	manifest, err := helm(t, "template", "ha-sidecar", path(t), "--namespace=ha-sidecar", "-f", saveAs(t, "values.yaml", values))
	if err != nil {
		t.Fatalf("%v: %s", err, manifest)
	}
	var deployment appsv1.Deployment
	var monitor appsv1.DaemonSet
	objects := parse(t, manifest)
	read(t, objects, "Deployment", &deployment)
	read(t, objects, "DaemonSet", &monitor)
	dir := filepath.Dir(saveAs(t, "power.yaml", power))
	kubeconfig, mounts := filepath.Join(dir, "no-kubeconfig"), regexp.MustCompile(`/etc/ha-sidecar/power|/var/.*/kubelet`)
	for _, c := range slices.Concat(deployment.Spec.Template.Spec.Containers, monitor.Spec.Template.Spec.Containers) {
		cmd := exec.CommandContext(rig.Context(t, time.Minute), program)
		for _, arg := range c.Args {
			cmd.Args = append(cmd.Args, mounts.ReplaceAllLiteralString(arg, dir))
		}
		cmd.Args = append(cmd.Args, "--http-endpoint=127.0.0.1:0", "--kubeconfig="+kubeconfig)
		for _, e := range c.Env {
			cmd.Env = append(cmd.Env, e.Name+"=example")
		}
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 1 || !bytes.Contains(out, []byte(kubeconfig)) {
			t.Errorf("%v: %v: %s", cmd.Args, err, out)
		}
	}
	return deployment.Spec.Template.Spec.Containers[0].Args
}
