package nodestate

import (
	"testing"
	"time"
)

// No port is probed here.
func TestLeaseAloneIsEvidenceOnlyIfItExistsAndNoSilenceIsRequired(t *testing.T) {
	for name, tc := range map[string]struct {
		hasLease, requireSilence bool
		want                     earlyEvidence
	}{
		"an old Lease":        {hasLease: true, want: leaseAlone},
		"no Lease":            {want: noEvidence},
		"silence is required": {hasLease: true, requireSilence: true, want: noEvidence},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.cfg.Silence = 10 * time.Second
			p.cfg.RequireSilence = tc.requireSilence
			if tc.hasLease {
				p.renew("n1", 40)
			}
			p.run(time.Minute)

			if got := p.earlyEvidenceOf("n1", p.clock.Now()); got != tc.want {
				t.Errorf("the evidence is %v, want %v", got, tc.want)
			}
		})
	}
}
