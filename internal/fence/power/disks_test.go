package power

import (
	"testing"
)

func TestWhichDevicesEraseLocalDisks(t *testing.T) {
	installAgents(t, "fence_aws", "fence_gce", "fence_azure_arm", "script")
	for _, tc := range []struct {
		entry, providerID string
		want              bool
	}{
		{"fence_aws", "", true},
		{"fence_gce", "", true},
		{"script", "aws:///zone/i-1", true},
		{"script", "azure:///vm", true},
		{"fence_azure_arm", "azure:///vm", false},
		{"script", "proxmox://one/1", false},
		{"script, localDisks: erased", "", true},
		{"fence_aws, localDisks: Kept", "aws:///zone/i-1", false},
		{"fence_aws, localDisks: expendable", "aws:///zone/i-1", false},
	} {
		f := must(ParseFile([]byte("devices: [{node: n1, agent: " + tc.entry + "}]")))
		if got := f.ErasesDisks(nodeWith("n1", tc.providerID)); got != tc.want {
			t.Errorf("%s on %q: %t", tc.entry, tc.providerID, got)
		}
	}
}

func TestNoDiskIsKeptWhereAStoppedMachineIsTerminated(t *testing.T) {
	installAgents(t, "fence_aws")
	for _, label := range []string{"karpenter.sh/nodepool", "eks.amazonaws.com/nodegroup", "kops.k8s.io/instancegroup"} {
		node := nodeWith("n1", "aws:///zone/i-1")
		node.Labels = map[string]string{label: "db"}
		for disks, want := range map[string]bool{"kept": true, "expendable": false} {
			if f := must(ParseFile([]byte("devices: [{node: n1, agent: fence_aws, localDisks: " + disks + "}]"))); f.ErasesDisks(node) != want {
				t.Errorf("%s with the label %s: erased is %t", disks, label, !want)
			}
		}
	}
}

func TestWhereAManualStopErasesLocalDisks(t *testing.T) {
	installAgents(t, "fence_azure_arm", "script")
	for _, tc := range []struct {
		entry, providerID string
		want              bool
	}{
		{"node: n1, agent: fence_azure_arm", "azure:///vm", true},
		{"node: n1, agent: fence_azure_arm, localDisks: expendable", "azure:///vm", false},
		{"node: n2, agent: script, localDisks: kept", "gce://project/zone/vm", true},
		{"node: n1, agent: script, localDisks: erased", "", true},
		{"node: n1, agent: script", "proxmox://one/1", false},
	} {
		f := must(ParseFile([]byte("devices: [{" + tc.entry + "}]")))
		if got := f.ManualStopErasesDisks(nodeWith("n1", tc.providerID)); got != tc.want {
			t.Errorf("%s on %q: %t", tc.entry, tc.providerID, got)
		}
	}
}
