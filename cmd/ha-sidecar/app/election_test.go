package app

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
)

func TestLeaseNames(t *testing.T) {
	all := []string{controllerHealth, controllerFailover, controllerProvisioner, controllerAttacher}
	for _, c := range []struct {
		driver  string
		enabled []string
		want    []string
	}{
		{"ebs.csi.aws.com", all, []string{"ha-sidecar-ebs-csi-aws-com", "ebs-csi-aws-com", "external-attacher-leader-ebs-csi-aws-com", "external-health-monitor-leader-ebs-csi-aws-com"}},
		{"d.example.com", []string{controllerAttacher}, []string{"ha-sidecar-d-example-com", "external-attacher-leader-d-example-com"}},
		{"d.example.com", []string{controllerProvisioner}, []string{"ha-sidecar-d-example-com", "d-example-com"}},
		{"d.example.com", []string{controllerHealth, controllerFailover}, []string{"ha-sidecar-d-example-com", "external-health-monitor-leader-d-example-com"}},
		// The API server would refuse a Lease name with capitals.
		{"Storage.Example.com", []string{controllerAttacher}, []string{"ha-sidecar-storage-example-com", "external-attacher-leader-storage-example-com"}},
	} {
		if diff := cmp.Diff(c.want, leaseNames(c.driver, c.enabled)); diff != "" {
			t.Errorf("leaseNames(%s, %v) (-want +got):\n%s", c.driver, c.enabled, diff)
		}
	}
	// The order is the same whatever the order of --controllers, or two
	// processes would wait for each other.
	slices.Reverse(all)
	if got := leaseNames("d", all); got[1] != "d" || got[2] != "external-attacher-leader-d" {
		t.Errorf("leaseNames() = %v in another order", got)
	}
}

// The API clients call IsLeader before the elector exists.
func TestElectionBeforeItIsKnown(t *testing.T) {
	e := &election{}
	if e.IsLeader() || e.Waiting() != "" {
		t.Error("leads before the election is known")
	}
	e.set(leads(false))
	if e.IsLeader() || e.Waiting() == "" {
		t.Error("does not ask the election")
	}
	e.set(leader.None{})
	if !e.IsLeader() {
		t.Error("does not lead without an election")
	}
}

func TestLabelsOfTheLeases(t *testing.T) {
	for args, want := range map[string]map[string]string{
		"":                             nil,
		"--leader-election-labels=a=b": {"a": "b"},
		"--leader-election-labels=a:b": {"a": "b"},
		"--leader-election-labels=example.com/a:b,c=d":                {"example.com/a": "b", "c": "d"},
		"--leader-election-labels=a=b --leader-election-labels=c=,a:": {"a": "", "c": ""},
		"--leader-election-labels=":                                   {},
	} {
		o, _, err := parseAll(t, strings.Fields(args)...)
		if diff := cmp.Diff(want, o.Leader.Labels); err != nil || diff != "" {
			t.Errorf("%q: %v, (-want +got):\n%s", args, err, diff)
		}
	}
	for args, want := range map[string]string{
		"--leader-election-labels=a":     `"a" has no value: write key=value`,
		"--leader-election-labels=a=b=c": "a=b=c is not a valid label",
		"--leader-election-labels=a:b:c": "a=b:c is not a valid label",
		"--leader-election-labels==b":    "=b is not a valid label",
	} {
		if _, _, err := parseAll(t, args); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}
