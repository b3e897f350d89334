package health

import (
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func TestDamageByAFenceLeavesNoSuspicion(t *testing.T) {
	for _, fencedFirst := range []bool{true, false} {
		tr := newTracker(rules{confirmAfter: time.Second, suspectFor: time.Hour, suspectMax: time.Hour})
		now, key, o := time.Unix(1, 0), volume.Key{Handle: "h", Node: "n"}, podOrigin("uid")
		readings := []volume.Reading{{Key: key, Source: o.source, Started: now, Conditions: []volume.Condition{{Kind: volume.Inaccessible}}}}
		tr.attach(key)
		for _, cutOff := range []bool{fencedFirst, true} {
			tr.isCutOff = func(string) bool { return cutOff }
			tr.observeObject(o, readings, now)
		}
		now = now.Add(time.Second)
		tr.verify(checkResult{check: tr.advance(now)[0], readings: readings}, now)
		tr.objectGone(o, now)
		tr.detach(key, now)
		if suspect := tr.entries[key].status(key).Suspect(); suspect == fencedFirst {
			t.Errorf("fenced before the failure: %t, suspect: %t", fencedFirst, suspect)
		}
	}
}
