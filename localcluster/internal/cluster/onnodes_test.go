package cluster

import (
	"slices"
	"strings"
	"testing"
)

// lastValue returns the value of a flag that takes effect.
func lastValue(command []string, flag string) string {
	for _, arg := range slices.Backward(command) {
		if value, found := strings.CutPrefix(arg, flag+"="); found {
			return value
		}
	}
	return ""
}

func TestCommandsOnANode(t *testing.T) {
	o := Options{RealNodes: true, ControlPlaneNodes: 3, FeatureGates: "G=true", Args: map[string][]string{Etcd: {"--log-level=debug"}}}

	for component, want := range map[string]map[string]string{
		Etcd: {
			"--name":             "node-2",
			"--data-dir":         "/var/lib/control-plane/etcd",
			"--listen-peer-urls": "http://10.77.0.12:2380",
			"--initial-cluster":  "node-1=http://10.77.0.11:2380,node-2=http://10.77.0.12:2380,node-3=http://10.77.0.13:2380",
			"--election-timeout": "1000",
			"--log-level":        "debug",
		},
		APIServer: {
			"--advertise-address":           "10.77.0.12",
			"--endpoint-reconciler-type":    "lease",
			"--etcd-servers":                "https://127.0.0.1:2379",
			"--egress-selector-config-file": "",
			"--feature-gates":               "G=true",
		},
		ControllerManager: {"--leader-elect": "true"},
		Scheduler:         {"--leader-elect": "true"},
	} {
		command := commandOnNode(component, o, 2)
		for flag, value := range want {
			if got := lastValue(command, flag); got != value {
				t.Errorf("%s has %s=%s, want %q", component, flag, got, value)
			}
		}
	}
}

func TestProxyLeavesTheMachinesConntrackTableAlone(t *testing.T) {
	if got := lastValue(proxyCommand(), "--conntrack-max-per-core"); got != "0" {
		t.Errorf("kube-proxy has --conntrack-max-per-core=%s, want 0", got)
	}
}

func TestOtherNodesRunNoControlPlane(t *testing.T) {
	l := layout(t.TempDir())
	if c, err := controlPlaneOf(l, nil, 1); c != nil || err != nil {
		t.Errorf("a node of an ordinary cluster got %v, %v", c, err)
	}

	if err := writeFile(l.path(optionsFile), []byte(`{"ControlPlaneNodes": 3}`)); err != nil {
		t.Fatal(err)
	}
	if c, err := controlPlaneOf(l, nil, 4); c != nil || err != nil {
		t.Errorf("the fourth node got %v, %v", c, err)
	}
}
