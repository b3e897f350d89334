package attach

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach/cache"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Every state round-trips, and the actual state has the pair exactly if the node may have the volume.
func TestPair(t *testing.T) {
	for _, before := range states {
		for _, after := range states {
			w := newWorld("d.example")
			p := &pair{world: w, volume: volume.UniqueName("d.example", "h"), handle: "h", node: "n"}
			p.setState(before)
			p.setState(after)
			if got := p.state(); got != after {
				t.Errorf("from %s to %s: it is %s", before, after, got)
			}
			want := cache.AttachStateDetached
			switch {
			case after == Attached:
				want = cache.AttachStateAttached
			case after.MayHold():
				want = cache.AttachStateUncertain
			}
			if got := w.actual.GetAttachState(p.volume, "n"); got != want {
				t.Errorf("from %s to %s: actual state %v, want %v", before, after, got, want)
			}
		}
	}
}

// A volume stays in the desired state until its last VolumeAttachment goes, and so does its node.
func TestPairWanted(t *testing.T) {
	w := newWorld("d.example")
	p := &pair{world: w, volume: volume.UniqueName("d.example", "h"), handle: "h", node: "n"}
	for i, step := range []struct {
		uid    types.UID
		want   bool
		wanted bool
	}{{"1", true, true}, {"1", true, true}, {"2", true, true}, {"1", false, true}, {"1", false, true}, {"2", false, false}, {"3", false, false}} {
		p.setWanted(step.uid, step.want)
		if p.wanted() != step.wanted || w.desired.NodeExists("n") != step.wanted {
			t.Errorf("step %d: wanted %v, node %v, want %v", i, p.wanted(), w.desired.NodeExists("n"), step.wanted)
		}
	}
}

func TestOutOfSync(t *testing.T) {
	rest := map[bool][]State{true: {Attached}, false: {Absent, Fenced}}
	for wanted, atRest := range rest {
		for _, s := range states {
			w := newWorld("d.example")
			p := &pair{world: w, volume: volume.UniqueName("d.example", "h"), handle: "h", node: "n"}
			p.setWanted("1", wanted)
			p.setState(s)
			if got, want := p.outOfSync(), !slices.Contains(atRest, s); got != want {
				t.Errorf("wanted %v and %s: out of step %v, want %v", wanted, s, got, want)
			}
		}
	}
}

// checkWorld compares the desired state with the VolumeAttachments, and byNode with the entries.
func (l *ledger) checkWorld() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	desired, entries, indexed := 0, 0, 0
	for h, v := range l.volumes {
		for _, e := range v.keys {
			entries++
			wanted := slices.ContainsFunc(sorted(e.refs), func(r *ref) bool { return toRef(r).wanted() })
			if wanted {
				desired++
			}
			if ok := l.byNode[e.node][h] == e; !ok || e.wanted() != wanted {
				return fmt.Errorf("%s on %s: in the index %v, in the desired state %v, want %v", h, e.node, ok, e.wanted(), wanted)
			}
		}
	}
	for _, handles := range l.byNode {
		indexed += len(handles)
	}
	if n := len(l.world.desired.GetVolumesToAttach()); n != desired || indexed != entries {
		return fmt.Errorf("%d volumes in the desired state, want %d; %d in the index, want %d", n, desired, indexed, entries)
	}
	return nil
}

func TestResyncFindsMissedChanges(t *testing.T) {
	for name, interval := range map[string]time.Duration{"at intervals": 10 * time.Minute, "never": 0} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(newFakeDriver("h-a"), rwo("a"), node("n1"))
			r.config = func(cfg *Config) { cfg.ResyncInterval = interval }
			r.test(t, func(t *testing.T) {
				r.api.Add(va("va", "a", "n1"))
				r.advance(time.Minute)
				r.c.ledger.mu.Lock()
				r.c.ledger.entry(volume.Key{Handle: "h-a", Node: "n1"}).setState(Uncertain)
				r.c.ledger.mu.Unlock()
				r.advance(8 * time.Minute)
				wantCalls(t, r, "publish h-a id-n1")
				r.advance(2 * time.Minute)
				if interval > 0 {
					wantCalls(t, r, "publish h-a id-n1\npublish h-a id-n1")
				} else {
					wantCalls(t, r, "publish h-a id-n1")
				}
				calls := r.driver.log()
				r.advance(time.Hour)
				wantCalls(t, r, calls) // at rest
			})
		})
	}
}
