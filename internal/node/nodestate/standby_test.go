package nodestate

import (
	"testing"
	"time"
)

// standBy checks the Leases each second as a standby, while both nodes renew theirs.
func (p pair) standBy(lasts time.Duration) {
	for end := p.clock.Now().Add(lasts); p.clock.Now().Before(end); p.clock.Step(time.Second) {
		p.renew("n1", 40)
		p.renew("n2", 40)
		p.StandBy(p.clock.Now())
	}
}

func TestFrozenStandbyKeepsItsObservationsOnlyAfterAMinute(t *testing.T) {
	for name, tc := range map[string]struct {
		frozen, after time.Duration
		keeps         bool
	}{
		"it was not frozen":              {keeps: true},
		"it was only slow":               {frozen: 5 * time.Second, keeps: true},
		"it leads as soon as it resumes": {frozen: 15 * time.Second},
		"it leads a little later":        {frozen: 15 * time.Second, after: 50 * time.Second},
		"it leads a minute later":        {frozen: 15 * time.Second, after: time.Minute, keeps: true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.standBy(time.Minute)
			p.clock.Step(tc.frozen)
			p.standBy(tc.after)

			p.Lead(p.clock.Now())

			_, knowsNode := p.lastSeen("n1")
			if skipsHoldOff := p.Evidence().SinceStandby; skipsHoldOff != tc.keeps || knowsNode != tc.keeps {
				t.Errorf("it skips the hold-off: %v; it knows the node: %v; want both %v", skipsHoldOff, knowsNode, tc.keeps)
			}
		})
	}
}

// The probe only reads, and an outage of writes may be what has ended the last leader.
func TestTimeAsAStandbyDoesNotShowThatKubeletsCouldRenew(t *testing.T) {
	p := newPair(t)
	p.run(time.Minute)
	p.StandBy(p.clock.Now())
	p.Lead(p.clock.Now())
	p.run(5 * time.Second)

	if got := p.couldRenewFor(p.clock.Now()); got != 5*time.Second {
		t.Errorf("the kubelets could renew for %v, want the 5s since this process leads", got)
	}
}
