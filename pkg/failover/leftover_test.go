package failover

import (
	"testing"
)

// A failing volume whose pod was deleted is Kubernetes' to detach. If its node does not
// unmount it in time, it is fenced, Ready or not; without a fence that is reported.
func TestFoundB6_LeftoverAttachment(t *testing.T) {
	for name, tc := range map[string]struct {
		lines       []string
		first, last Action
		code        Code
	}{
		"ready":             {nil, ActionWait, ActionMove, CodeConfirmedInaccessible},
		"not ready":         {[]string{"node n1 not-ready"}, ActionWait, ActionMove, CodeConfirmedInaccessible},
		"ready, no fence":   {[]string{"policy fence=none"}, ActionReport, ActionReport, CodeNotDetached},
		"another pod there": {[]string{"pod db-1 on=n1 uses=data"}, ActionMove, ActionMove, CodeConfirmedInaccessible},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(append(append(base(), "remove pod db-0"), tc.lines...)...)
			if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != tc.first {
				t.Errorf("at first: %s %v", a.Action, codes(a))
			}
			w.now = w.now.Add(idleGrace)
			if a, _ := answerTo(w.decide(), "data", "n1"); a.Action != tc.last || a.Primary().Code != tc.code {
				t.Errorf("after %v: %s %v, want %s %s", idleGrace, a.Action, codes(a), tc.last, tc.code)
			}
		})
	}
}
