package powerproof

import (
	"testing"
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
		f := parseFile(t, "devices: [{node: n1, agent: fence_test, parameters: {"+parameters+"}}]")
		if got := KeyOf("n1", f.ByName["n1"]); (got == key) != same {
			t.Errorf("%s: key %s", parameters, got)
		}
	}
	if got := Parse(map[string]string{key: value})[key]; got.Outcome != Failed || got.Encode() != value {
		t.Errorf("read as %+v", got)
	}
}

func TestUnreadableResultCountsAsAFailure(t *testing.T) {
	if got := Parse(map[string]string{"n1_0": "{"})["n1_0"]; got.Outcome != Failed || got.Node != "n1" {
		t.Errorf("read as %+v", got)
	}
}

func TestProofOfAScriptEndsWhenItsMachineMayHaveChanged(t *testing.T) {
	installAgents(t, "script")
	keyOf := func(parameter string) string {
		f := parseFile(t, "devices: [{node: n1, agent: script, parameters: {"+parameter+"}}]")
		return KeyOf("n1", f.ByName["n1"])
	}
	for name, lasts := range map[string]bool{"ssh_host": false, "nodename": false, "vm_path": false, "username": true, "token": true, "power_timeout": true} {
		if got := keyOf(name+": a") == keyOf(name+": b"); got != lasts {
			t.Errorf("the proof outlasts a change of %s: %t", name, got)
		}
	}
}
