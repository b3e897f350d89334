package kube

import (
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestFlagsReadsEachSpelling(t *testing.T) {
	args := []string{"/driver", "-v=5", "", "--csi_address", "/csi.sock", "--on", "", "stray", "--level", "-1", "--gates=A=true", "--empty=", "--on", "--last"}
	want := []Flag{
		{Value: "/driver"}, {Name: "v", Value: "5"}, {Name: "csi-address", Value: "/csi.sock", Separate: true},
		{Name: "on", Value: "true"}, {Value: "stray"}, {Name: "level", Value: "-1", Separate: true},
		{Name: "gates", Value: "A=true"}, {Name: "empty"}, {Name: "on", Value: "true"}, {Name: "last", Value: "true"},
	}
	if got := slices.Collect(Flags(args)); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestFlagsOfOtherProgramsSurviveTrimming(t *testing.T) {
	for line, want := range map[string]struct{ fences, neverReconciles bool }{
		"--enable-fencing":                           {fences: true},
		"--enable-fencing false":                     {fences: true},
		"--enable-fencing --enable-fencing=false":    {},
		"--reconcile-sync 8760h":                     {neverReconciles: true},
		"--leader-election -reconcile-sync=8760h":    {neverReconciles: true},
		"--reconcile-sync=8760h --reconcile-sync=1m": {},
		"--reconcile-sync=$(PERIOD)":                 {},
		"--reconcile-sync":                           {},
	} {
		whole := v1.Container{Command: []string{"/program"}, Args: strings.Fields(line)}
		for _, c := range []v1.Container{whole, {Args: TrimArgs(&whole)}} {
			if EnablesFencing(c) != want.fences || NeverReconciles(c) != want.neverReconciles {
				t.Errorf("%q, from %q: want %+v", c.Args, line, want)
			}
		}
	}
}
