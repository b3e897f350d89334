package app

import (
	"strings"
	"testing"
)

func TestConflictingRepeatsAreReportedWithTheFlagsToUse(t *testing.T) {
	const warning = "ConflictingFlags?"
	for flags, want := range map[string][]string{
		"--timeout=30s --timeout=600s --timeout=240s":           {warning, "--timeout is given with different values (30s, 10m0s, 4m0s)", "--provisioner-timeout, --attacher-timeout, --resizer-timeout or --snapshotter-timeout"},
		"--worker-threads=100 --worker-threads=1000":            {warning, "--attacher-worker-threads"},
		"--extra-create-metadata --extra-create-metadata=false": {warning, "use --snapshotter-extra-create-metadata"},
		"--kube-api-qps=50 --kube-api-qps=200":                  {warning, "give it once\n"},

		"--feature-gates=VolumeAttributesClass=true --feature-gates=VolumeAttributesClass=false": {warning, "--feature-gates VolumeAttributesClass is", "--resizer-feature-gates"},
		"--feature-gates=Topology=true --feature-gates=VolumeAttributesClass=false":              {""},
		"--leader-election-lease-duration=60s --leader-election-lease-duration=15s":              {warning, "(1m0s, 15s)"},
		"--timeout=60s --timeout=1m --v=2 --v=5":                                                 {""},
	} {
		t.Run(flags, func(t *testing.T) {
			sidecarReporter(t, strings.Fields(flags+" --failover-mode=enforce --drain-timeout=1h")...).wantProblems(t, want[0], want[1:]...)
		})
	}
}

func TestResizerKeepsItsOwnGate(t *testing.T) {
	for flags, want := range map[string][2]bool{
		"--feature-gates=VolumeAttributesClass=false":                                                    {false, false},
		"--resizer-feature-gates=VolumeAttributesClass=false":                                            {true, false},
		"--feature-gates=VolumeAttributesClass=false --resizer-feature-gates=VolumeAttributesClass=true": {false, true},
	} {
		o := parse(t, strings.Fields(flags)...)
		if got := [2]bool{o.Upstream.gate(gateAttributesClass), o.resizerGate(gateAttributesClass)}; got != want {
			t.Errorf("%s: the provisioner and the resizer have %v, want %v", flags, got, want)
		}
	}
}
