package powerfence

import (
	"testing"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

func TestDecide(t *testing.T) {
	for name, tc := range map[string]struct {
		view view
		want step
	}{
		"nothing to do":                       {view{responds: true, abandoned: true}, stepWait},
		"failed, but no pod is freed":         {view{abandoned: true}, stepWait},
		"failed":                              {view{wanted: true}, stepOff},
		"failed, and cordoned":                {view{wanted: true, inMaintenance: true, early: true}, stepRead},
		"failed a moment ago":                 {view{wanted: true, early: true}, stepDelay},
		"a failed off is repeated":            {view{phase: nodestate.PowerSwitchingOff, wanted: true, uncertain: true}, stepOff},
		"the taint was removed too early":     {view{phase: nodestate.PowerOff, wanted: true}, stepOff},
		"failed again while it starts":        {view{phase: nodestate.PowerOn, wanted: true}, stepOff},
		"back, but the off may land":          {view{phase: nodestate.PowerSwitchingOff, responds: true}, stepWait},
		"a new boot, but the off may land":    {view{phase: nodestate.PowerSwitchingOff, responds: true, rebooted: true}, stepWait},
		"back for good":                       {view{phase: nodestate.PowerSwitchingOff, responds: true, abandoned: true, keptOff: "paused"}, stepAbandon},
		"no longer wanted, and perhaps off":   {view{phase: nodestate.PowerSwitchingOff, abandoned: true}, stepOn},
		"perhaps off, and kept off":           {view{phase: nodestate.PowerSwitchingOff, abandoned: true, keptOff: "paused"}, stepStayOff},
		"off, and pods are leaving":           {view{phase: nodestate.PowerOff, emptying: true, keptOff: "paused"}, stepWait},
		"off, and an earlier off may land":    {view{phase: nodestate.PowerOff, uncertain: true}, stepWait},
		"off, and its Lease is renewed":       {view{phase: nodestate.PowerOff, renewing: true}, stepWait},
		"off and empty":                       {view{phase: nodestate.PowerOff}, stepOn},
		"off, though it responded just then":  {view{phase: nodestate.PowerOff, responds: true}, stepOn},
		"off and kept off":                    {view{phase: nodestate.PowerOff, keptOff: "paused"}, stepStayOff},
		"starting":                            {view{phase: nodestate.PowerOn}, stepWait},
		"booted":                              {view{phase: nodestate.PowerOn, rebooted: true, uncertain: true}, stepEnd},
		"started by a user":                   {view{phase: nodestate.PowerOff, rebooted: true, emptying: true, keptOff: "paused"}, stepEnd},
		"started by a user, and off may land": {view{phase: nodestate.PowerOff, rebooted: true, uncertain: true}, stepUntaint},
		"the next boot has failed too":        {view{phase: nodestate.PowerOn, rebooted: true, wanted: true}, stepEnd},
		"it has outlived the off":             {view{phase: nodestate.PowerOff, survived: true, wanted: true, renewing: true, emptying: true}, stepStop},
	} {
		if got := decide(tc.view); got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}
