package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/base/version"
)

func TestCommandLines(t *testing.T) {
	kubeconfig := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(kubeconfig, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", kubeconfig)
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	for line, want := range map[string]struct {
		code           int
		stdout, stderr string
	}{
		"kubectl-ha_sidecar":                           {stdout: "kubectl ha-sidecar [command]"},
		"kubectl-ha_sidecar version":                   {stdout: version.Get().String() + "\n"},
		"kubectl-ha_sidecar status --help":             {stdout: "kubectl ha-sidecar status [pod/NAME | sts/NAME | deploy/NAME | pvc/NAME | node/NAME]"},
		"kubectl-ha_sidecar completion bash":           {stdout: "__complete"},
		"kubectl-ha_sidecar -n shop status":            {code: 1, stderr: "error: there is no kubeconfig"},
		"kubectl-ha_sidecar status db-0":               {code: 2, stderr: "; see kubectl ha-sidecar status --help\n"},
		"kubectl-ha_sidecar staus":                     {code: 2, stderr: "Did you mean this? status; see kubectl ha-sidecar --help\n"},
		"kubectl-ha_sidecar init":                      {code: 1, stderr: "error: there is no kubeconfig"},
		"/bin/kubectl_complete-ha_sidecar st":          {stdout: "status\t", stderr: "directive"},
		"kubectl_complete-ha_sidecar.exe status -o js": {stdout: "json\n", stderr: "directive"},
	} {
		var stdout, stderr strings.Builder
		code := run(t.Context(), strings.Fields(line), &stdout, &stderr)
		has := func(got, text string) bool { return strings.Contains(got, text) && (text != "" || got == "") }
		if code != want.code || !has(stdout.String(), want.stdout) || !has(stderr.String(), want.stderr) {
			t.Errorf("%s: %d, %q, %q; want %+v", line, code, &stdout, &stderr, want)
		}
	}
}

func TestPowerFileIsCheckedWithoutItsAgents(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	// A program on this machine must not stand in for the image's built-in agent.
	if err := os.WriteFile(filepath.Join(dir, "redfish"), nil, 0o700); err != nil {
		t.Fatal(err)
	}
	for agent, wantErr := range map[string]string{
		"redfish, parameters: {ip: bmc, username: u, password: Canary7x}": "",
		"fence_absent": "",
		"/agents/mine": "",
		"redfish, parameters: {ip: bmc, password: Canary7x}": "username",
		"redfish, parameters: {password: ''}":                "line 2: a parameter is empty",
		"redfsh":                                             "write a built-in one",
		"fence_scsi":                                         "does not switch the machine off",
	} {
		file := filepath.Join(dir, "power.yaml")
		if err := os.WriteFile(file, []byte("devices:\n- {node: n1, agent: "+agent+"}"), 0o600); err != nil {
			t.Fatal(err)
		}
		wantCode, wantText := 1, wantErr
		if wantErr == "" {
			wantCode, wantText = 0, "is valid"
		}
		var out strings.Builder
		code := run(t.Context(), []string{"kubectl-ha_sidecar", "check-power", file}, &out, &out)
		if code != wantCode || !strings.Contains(out.String(), wantText) || strings.Contains(out.String(), "Canary7x") {
			t.Errorf("%s: %d, %q; want %d, %q", agent, code, &out, wantCode, wantText)
		}
	}
}
