package nodestate

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestFilteredNodeIsProbedAgainWithBackoff(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		missedFor, probedAgo time.Duration
		due                  bool
	}{
		{0, time.Second, true},
		{10 * time.Second, 5 * time.Second, false},
		{time.Hour, 9 * time.Minute, false},
		{time.Hour, 10 * time.Minute, true},
	} {
		l, probedAt := NewLeases(Config{}), now.Add(-c.probedAgo)
		l.record("n", observation{at: now, renewed: true, lateAfter: time.Minute})
		l.ports["n"] = port{probedAt: probedAt, missedSince: probedAt.Add(-c.missedFor)}
		if due := len(l.findDuePorts(now)) > 0; due != c.due {
			t.Errorf("%+v: due is %v", c, due)
		}
	}
}

func TestOneLostRefusalLeavesAPortFiltered(t *testing.T) {
	now := time.Now()
	p := port{probedAt: now, missedSince: now.Add(-time.Minute), refusedSince: now.Add(-time.Minute)}

	p, _ = p.after(portSilent, now.Add(time.Second), now)
	if p, result := p.after(portRefuses, now.Add(2*time.Second), now); p.answers() || result.showsLife() {
		t.Errorf("the firewall counts as the machine: %+v", p)
	}
}

func TestProbeFromBeforeATakeoverMakesNoPortFiltered(t *testing.T) {
	now := time.Now()
	l := NewLeases(Config{})
	l.record("n", observation{at: now, lateAfter: time.Minute})

	l.recordProbes(now.Add(-time.Second), []string{"n"}, []probeResult{portSilent})
	if l.isFiltered("n") {
		t.Error("a node that has never renewed its Lease counts as filtered")
	}
}

// A machine's last renewal may arrive after its first missed probe. The plan must learn of whatever reading makes the
// node fail early, or it would have the machine switched.
func TestMachineThatReadsOffIsNotTakenForFiltered(t *testing.T) {
	now := time.Now()
	for name, tc := range map[string]struct {
		renewedAgo         time.Duration
		readsOff, filtered bool
	}{
		"renewed after the missed probe, and reads off": {time.Second, true, false},
		"the same with a late Lease":                    {15 * time.Second, true, false},
		"renewed before it, and reads off":              {25 * time.Second, true, false},
		"renewed after it, and reads on":                {time.Second, false, true},
	} {
		l := NewLeases(Config{})
		l.record("n", observation{at: now.Add(-tc.renewedAgo), renewed: true, lateAfter: 12 * time.Second, readsOff: tc.readsOff})
		l.ports["n"] = port{probedAt: now, missedSince: now.Add(-20 * time.Second)}

		e, _ := l.evaluatePorts(now)
		if slices.Contains(e.ReadsOff, "n") != l.seemsOff("n", now) || slices.Contains(e.Filtered, "n") != tc.filtered {
			t.Errorf("%s: %+v", name, e)
		}
	}
}

// BenchmarkSecondAtRest measures one second of 5,000 nodes: 500 renewals of their Leases, and the periodic checks.
func BenchmarkSecondAtRest(b *testing.B) {
	for name, missedSince := range map[string]time.Time{"ports answer": {}, "ports are filtered": t0.Add(-time.Hour)} {
		b.Run(name, func(b *testing.B) {
			l, now := NewLeases(Config{}), t0
			nodes := make([]string, 5000)
			for i := range nodes {
				nodes[i] = fmt.Sprint("node-", i)
				l.ports[nodes[i]] = port{probedAt: t0.AddDate(1, 0, 0), missedSince: missedSince}
			}
			renew := func(nodes []string) {
				for _, node := range nodes {
					l.record(node, observation{renewTime: now, at: now, renewed: true, lateAfter: 12 * time.Second})
				}
			}
			renew(nodes)

			for i := 0; b.Loop(); i++ {
				now = now.Add(time.Second)
				renew(nodes[i%10*500:][:500])
				l.findDuePorts(now)
				l.findDuePorts(now.Add(portInterval))
				l.FindOverdue(now.Add(portInterval))
			}
		})
	}
}
