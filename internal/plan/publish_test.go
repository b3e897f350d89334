package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/test/kit/plantest"
)

func TestLeavingNamesOnlyMovesThatPassedTheLimits(t *testing.T) {
	rack := []string{"node n3 not-ready", "node n4 not-ready"}
	for i := range 5 {
		rack = append(rack, fmt.Sprint("node m", i))
	}
	for name, tc := range map[string]struct {
		lines  []string
		silent []string
		want   int
		ok     bool
	}{
		"behind the storage fence":       {want: 1, ok: true},
		"being fenced":                   {lines: []string{"attached data n1 fenced"}, want: 1, ok: true},
		"the machine's turn":             {lines: []string{"attached data n1 annotation=unfit=1"}, want: 1, ok: true},
		"refused by both fences":         {lines: []string{"attached data n1 annotation=unfit=1", "obstacle n1"}, ok: true},
		"too many nodes":                 {lines: rack},
		"off, among too many nodes":      {lines: slices.Concat(rack, []string{"node n5 not-ready", "node n1 off"})},
		"a rack within the silent limit": {lines: rack, silent: []string{"n1", "n3", "n4"}, want: 1, ok: true},
	} {
		w := plantest.Hung("volume data class=narrow").Add(tc.lines...)
		s := withAllFences(w)
		s.Policy.MaxFailingNodes, s.Policy.MaxSilentNodes, s.Evidence.Silent = intstr.FromInt32(2), intstr.FromInt32(3), tc.silent
		p := plan.Make(s, w.Now)
		if pods, ok := p.Nodes["n1"].Leaving, !p.MassFailure; len(pods) != tc.want || ok != tc.ok {
			t.Errorf("%s: %d pods leave, within the limits: %t; want %d and %t", name, len(pods), ok, tc.want, tc.ok)
		}
	}
}

func TestRecordNamesThePhaseAndTheFenceInTurn(t *testing.T) {
	for name, tc := range map[string]struct {
		lines []string
		phase nodestate.Phase
		fence string
	}{
		"behind the storage fence": {nil, nodestate.Failed, "detach"},
		"the machine's turn":       {[]string{"attached data n1 annotation=unfit=1"}, nodestate.Failed, "power"},
		"refused by both fences":   {[]string{"attached data n1 annotation=unfit=1", "obstacle n1"}, nodestate.Failed, ""},
		"the machine is off":       {[]string{"node n1 off"}, nodestate.Off, ""},
	} {
		w := plantest.Hung("volume data class=narrow").Add(tc.lines...)
		nodes := plan.Make(withAllFences(w), w.Now).Nodes
		if got := nodes["n1"]; len(nodes) != 1 || got.Phase != tc.phase || got.Fence != tc.fence {
			t.Errorf("%s: %+v, want only n1, in phase %v and with the fence %q", name, nodes, tc.phase, tc.fence)
		}
	}
}

func TestRemedyForADeletedNodeEndsThisOutageToo(t *testing.T) {
	why := plantest.Dead("policy fence=none", "remove node n1").Decide().Answers[0].Message()
	if !strings.Contains(why, "--trust-node-deletion") || !strings.Contains(why, "delete the VolumeAttachments") {
		t.Errorf("%+v", why)
	}
}
