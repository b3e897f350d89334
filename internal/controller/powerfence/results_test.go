package powerfence

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// These are format version 1. If they change, the next release forgets which entries have failed.
func TestStoredResultKeepsItsKeyAndValue(t *testing.T) {
	const key = "n1_ab126d87b684fc1b"
	const value = `{"node":"n1","outcome":"Failed","reason":"why","time":"2026-01-02T03:04:05Z","machine":"m","pattern":"p","bootID":"b","offUntil":"2026-01-02T03:08:15Z"}`
	installAgents(t, "fence_test")
	for parameters, same := range map[string]bool{
		"ip: bmc, plug: 7": true, "IPADDR: BMC, port: 7, password: new, login: me, lanplus: 1, power_timeout: 30": true,
		"ip: bmc, plug: 8": false, "ip: bmc, plug: 7, vm: 2": false,
	} {
		f := must(power.ParseFile([]byte("devices: [{node: n1, agent: fence_test, parameters: {" + parameters + "}}]")))
		if got := resultKey("n1", f.ByName["n1"]); (got == key) != same {
			t.Errorf("%s: key %s", parameters, got)
		}
	}
	if got := parseResults(map[string]string{key: value})[key]; got.Outcome != failed || got.encode() != value {
		t.Errorf("read as %+v", got)
	}
}

func TestUnreadableResultCountsAsAFailure(t *testing.T) {
	if got := parseResults(map[string]string{"n1_0": "{"})["n1_0"]; got.Outcome != failed || got.Node != "n1" {
		t.Errorf("read as %+v", got)
	}
}

func TestProofOfAScriptEndsWhenItsMachineMayHaveChanged(t *testing.T) {
	installAgents(t, "script")
	keyOf := func(parameter string) string {
		f := must(power.ParseFile([]byte("devices: [{node: n1, agent: script, parameters: {" + parameter + "}}]")))
		return resultKey("n1", f.ByName["n1"])
	}
	for name, lasts := range map[string]bool{"ssh_host": false, "nodename": false, "vm_path": false, "username": true, "token": true, "power_timeout": true} {
		if got := keyOf(name+": a") == keyOf(name+": b"); got != lasts {
			t.Errorf("the proof outlasts a change of %s: %t", name, got)
		}
	}
}

func installAgents(t *testing.T, names ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for _, name := range names {
		check(os.WriteFile(filepath.Join(dir, name), nil, 0o700))
	}
	t.Setenv("PATH", dir)
	return dir
}
