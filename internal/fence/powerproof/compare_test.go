package powerproof

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/agentspec"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

func TestUUIDProvesOnlyTheOneNodeThatHasIt(t *testing.T) {
	const (
		a, aSwapped = "420b0194-7d17-98fd-bed3-42e7b8c0234d", "94010b42-177d-fd98-bed3-42e7b8c0234d"
		b           = "564d1234-0000-4000-8000-0123456789ab"
		ones, board = "FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF", "00020003-0004-0005-0006-000700080009"
	)
	for name, tc := range map[string]struct {
		reported, own, other string
		want                 Outcome
	}{
		"the same":               {a, a, b, Passed},
		"another spelling":       {"{" + strings.ToUpper(a) + "}", a, b, Passed},
		"the other byte order":   {aSwapped, a, b, Passed},
		"a clone":                {a, a, aSwapped, Unproven},
		"all ones":               {ones, ones, b, Unproven},
		"a board's default":      {board, board, b, Unproven},
		"none at all":            {"", "", b, Unproven},
		"only the BMC has none":  {ones, a, b, Unproven},
		"a Node without SMBIOS":  {a, strings.ReplaceAll(b, "-", ""), "", Unproven},
		"another Node's":         {b, board, b, WrongMachine},
		"one outside of the set": {b, a, "", WrongMachine},
	} {
		node, other := nodeWith("n0", "test://n0"), nodeWith("n1", "test://n1")
		node.Status.NodeInfo.SystemUUID, other.Status.NodeInfo.SystemUUID = tc.own, tc.other
		if got := IndexNodes([]*v1.Node{node, other}).Compare(node, power.Method{{}}, agentspec.Report{UUID: tc.reported}); got.Outcome != tc.want {
			t.Errorf("%s: %+v, want %q", name, got, tc.want)
		}
	}
}

func TestProviderIDProvesOnlyWithASecondSource(t *testing.T) {
	for name, tc := range map[string]struct {
		own, pattern, address string
		want                  Outcome
	}{
		"a named node":                {"hcloud://1", "", "", Passed},
		"a pattern alone":             {"hcloud://1", "p", "10.9.9.9", Unproven},
		"a pattern and an address":    {"hcloud://1", "p", "10.0.0.1", Passed},
		"an address of all Nodes":     {"hcloud://1", "p", "172.17.0.1", Unproven},
		"another Node's address":      {"hcloud://1", "p", "10.0.0.2", WrongMachine},
		"another ID":                  {"hcloud://3", "", "10.0.0.1", WrongMachine},
		"no ID and a public address":  {"k3s://n0", "", "192.0.2.1", Passed},
		"no ID and a private address": {"k3s://n0", "", "10.0.0.1", Unproven},
	} {
		node, other := nodeWith("n0", tc.own), nodeWith("n1", "hcloud://2")
		node.Status.Addresses = []v1.NodeAddress{{Address: "10.0.0.1"}, {Address: "192.0.2.1"}, {Address: "172.17.0.1"}}
		other.Status.Addresses = []v1.NodeAddress{{Address: "10.0.0.2"}, {Address: "172.17.0.1"}}
		report := agentspec.Report{ProviderID: "hcloud://1", Addresses: []string{tc.address}}
		if got := IndexNodes([]*v1.Node{node, other}).Compare(node, power.Method{{Pattern: tc.pattern}}, report); got.Outcome != tc.want {
			t.Errorf("%s: %+v, want %q", name, got, tc.want)
		}
	}
}

func TestInstanceStaysProvenWhenItsStopReleasesItsPublicAddress(t *testing.T) {
	for name, tc := range map[string]struct {
		boot, plug, address string
		want                Outcome
	}{
		"stopped":              {"1", "i-1", "10.0.0.1", Passed},
		"another boot":         {"2", "i-1", "10.0.0.1", Unproven},
		"another entry":        {"1", "i-2", "10.0.0.1", Unproven},
		"no address in common": {"1", "i-1", "10.9.9.9", Unproven},
	} {
		entry := func(plug string) power.Method { return power.Method{{Parameters: map[string]string{"plug": plug}}} }
		node := nodeWith("n0", "k3s://n0")
		node.Status.Addresses, node.Status.NodeInfo.BootID = []v1.NodeAddress{{Address: "10.0.0.1"}, {Address: "192.0.2.1"}}, "1"
		node.Annotations = map[string]string{AnnotationReadOn: ReadOnKey(node, entry("i-1"))}
		node.Status.NodeInfo.BootID = tc.boot
		report := agentspec.Report{ProviderID: "aws:///z/" + tc.plug, Addresses: []string{tc.address}}
		if got := IndexNodes([]*v1.Node{node}).Compare(node, entry(tc.plug), report); got.Outcome != tc.want {
			t.Errorf("%s: %+v, want %q", name, got, tc.want)
		}
	}
}
