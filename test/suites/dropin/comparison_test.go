//go:build integration

package dropin

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	sequenceCount = flag.Uint64("sequences", 30, "how many random sequences TestSameActionsAsUpstream plays")
	firstSeed     = flag.Uint64("first", 1, "the seed of the first sequence")
)

// All sequences take their steps together.
const steps = 12

// restarts are the steps for which all sidecars are killed.
var restarts = []int{4, 9}

// spareZones has the steps before which the spare node is added, replaced or removed, with its zone from then on.
var spareZones = map[int]string{2: "c", 3: "d", 6: noZone, 8: "e", 10: "f"}

// lastingAfter is how long a difference must last to count. It is well above the backoff and the wait for a late call.
const lastingAfter = 10 * callTimeout

type comparison struct {
	*world
	sequences []*sequence
	// markers has the start of each pass of a marker.
	markers []time.Time
}

func TestSameActionsAsUpstream(t *testing.T) {
	c := &comparison{world: startWorld(t)}
	for _, name := range slices.Sorted(maps.Keys(scripts)) {
		s := c.begin(name, scripts[name].setting)
		s.script = new(scripts[name])
		c.sequences = append(c.sequences, s)
	}
	for seed := *firstSeed; seed < *firstSeed+*sequenceCount; seed++ {
		dice := rand.New(rand.NewPCG(seed, 0))
		s := c.begin(fmt.Sprint("seed-", seed), drawSetting(dice))
		s.dice = dice
		c.sequences = append(c.sequences, s)
	}
	c.startSidecars()
	for step := range steps {
		c.ctx = rig.Context(t, stepTimeout)
		if zone, moves := spareZones[step]; moves {
			c.moveSpareNode(zone)
			// Otherwise only one side might have the change in its cache when the next claim arrives.
			c.passMarker()
		}
		if slices.Contains(restarts, step) {
			c.killSidecars()
		}
		for _, s := range c.playing() {
			s.do(s.next(step))
		}
		if slices.Contains(restarts, step) {
			c.startSidecars()
		}
		c.compare(false)
	}
	c.ctx = rig.Context(t, stepTimeout)
	for _, s := range c.playing() {
		s.do(heal)
	}
	c.compare(true)
	c.summarize()
}

func (c *comparison) begin(name string, with setting) *sequence {
	for n := range nodes {
		c.createNode(n.name(name), n)
	}
	s := c.newSequence(name, with)
	s.ours.createClass("fast")
	s.theirs.createClass("fast")
	return s
}

func (c *comparison) newSequence(name string, with setting) *sequence {
	newUser := func(s side) *user {
		return &user{world: c.world, setting: with, side: s, sequence: name, storage: s.driver.newStorage(name, with.habits)}
	}
	return &sequence{name: name, ours: newUser(c.ours), theirs: newUser(c.theirs)}
}

func (c *comparison) playing() []*sequence {
	return slices.DeleteFunc(slices.Clone(c.sequences), func(s *sequence) bool { return s.failed })
}

// compare waits until no sequence changes any more. Each must then pass its check, or fails.
func (c *comparison) compare(healed bool) {
	began, wrongSince := time.Now(), map[*sequence]time.Time{}
	for c.passMarker(); ; {
		for _, s := range c.playing() {
			s.last = s.observe()
		}
		c.passMarker()
		for _, s := range c.playing() {
			now := s.observe()
			err := s.check(now, healed)
			if now != s.last {
				err = errors.Join(err, errors.New("it still changes"))
			}
			switch since, was := wrongSince[s]; {
			case err == nil:
				delete(wrongSince, s)
			case !was:
				wrongSince[s] = time.Now()
			case time.Since(since) > lastingAfter && c.markersSince(since) >= minMarkers:
				c.t.Errorf("%v: %s", err, s.describe(now))
				s.failed = true
				delete(wrongSince, s)
			}
		}
		if len(wrongSince) == 0 {
			break
		}
	}
	for _, s := range c.playing() {
		if s.exception == "" {
			s.exception = s.explanation(s.last)
		}
	}
	c.t.Logf("compared in %v", time.Since(began).Round(time.Second))
}

// passMarker takes a volume through its whole life on both sides. It passes through all queues behind the objects of
// the sequences, and waits for a resync of the binder and for a comparison with the driver's list.
func (c *comparison) passMarker() {
	c.markers = append(c.markers, time.Now())
	s := c.newSequence(fmt.Sprint("marker-", len(c.markers)), setting{})
	c.createNode(nodeA.name(s.name), nodeA)
	play := func(do func(*user), what string, done func(outcome) bool) {
		do(s.ours)
		do(s.theirs)
		for _, u := range []*user{s.ours, s.theirs} {
			c.MustAwait(c.ctx, c.t, u.name()+" "+what, func() bool { return done(u.observe()) })
		}
	}
	play(createClaim.do, "has a claim", func(o outcome) bool { return o.volumes[original].Claimed })
	play(func(u *user) { u.createClass("fast") }, "is bound", func(o outcome) bool { return o.volumes[original].Bound })
	play(attachA.do, "is attached", func(o outcome) bool { return o.attachments[nodeA].Attached })
	play(detachAtStorage.do, "is attached again", func(o outcome) bool { return o.attachments[nodeA].OnMachine })
	play(detachA.do, "is detached", func(o outcome) bool { return !o.attachments[nodeA].Exists })
	play(deleteClaim.do, "is deleted", func(o outcome) bool { return !o.volumes[original].HasPV })
}

// minMarkers must pass before a difference counts, so that a slow machine gets more time.
const minMarkers = 6

func (c *comparison) markersSince(t time.Time) int {
	before, _ := slices.BinarySearchFunc(c.markers, t, time.Time.Compare)
	return len(c.markers) - before
}

func (c *comparison) summarize() {
	byException := map[string]int{}
	var bound, attaches, deleted int
	for _, s := range c.playing() {
		if s.script != nil {
			if s.exception != s.script.exception {
				c.t.Errorf("the exception is %q, want %q: %s", s.exception, s.script.exception, s.describe(s.last))
			}
			continue
		}
		byException[s.exception]++
		for _, v := range s.last.ours.volumes {
			bound += count(v.Bound)
			deleted += count(v.Deleted)
		}
		for _, a := range s.done {
			attaches += count(a == attachA || a == attachB)
		}
	}
	c.t.Logf("%d random sequences, %d without a difference. They have %d attaches, and end with %d bound claims and %d deleted volumes",
		*sequenceCount, byException[""], attaches, bound, deleted)
	for _, e := range exceptions {
		c.t.Logf("%3d: %s", byException[e.situation], e.situation)
	}
}

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}
