//go:build integration

package dropin

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"google.golang.org/grpc/codes"
)

// outcomes are those of one sequence.
type outcomes struct{ ours, theirs outcome }

// sequence is a series of actions that both sides get.
type sequence struct {
	name         string
	ours, theirs *user
	// dice draws the actions, unless there is a script.
	dice   *rand.Rand
	script *script
	done   []*action
	last   outcomes

	// mayHaveCreated is set once a CreateVolume may have ended without a clear result.
	mayHaveCreated bool
	// finishedClone is set once only ha-sidecar has bound the clone of a deleted claim.
	finishedClone bool
	// situations have arisen so far.
	situations []*exception
	// exception has caused the first difference. From then on the objects differ, and only safety is checked.
	exception string
	// failed sequences are not played on.
	failed bool
}

// next returns the action of a step.
func (s *sequence) next(step int) *action {
	switch {
	case s.script == nil:
		return drawAction(s.dice, func(a *action) bool { return a.possible(s.ours, s.last.ours) && a.possible(s.theirs, s.last.theirs) })
	case step < len(s.script.actions):
		return s.script.actions[step]
	default:
		return idle
	}
}

func (s *sequence) do(a *action) {
	for _, u := range []*user{s.ours, s.theirs} {
		u.forgetDetaches()
	}
	a.do(s.ours)
	a.do(s.theirs)
	s.done = append(s.done, a)
	s.ours.side.driver.locked(func() {
		unclear := slices.Contains([]codes.Code{codes.Internal, codes.Unavailable, codes.DeadlineExceeded}, s.ours.storage.faults[create].code)
		s.mayHaveCreated = s.mayHaveCreated || unclear
	})
	for i := range exceptions {
		if exceptions[i].arises(s) {
			s.situations = append(s.situations, &exceptions[i])
		}
	}
}

func (s *sequence) observe() outcomes {
	o := outcomes{s.ours.observe(), s.theirs.observe()}
	if ours := o.ours.volumes[clone]; ours.Bound && ours.Stored && o.theirs.sourceAwaitsClone() {
		s.finishedClone = true
	}
	return o
}

// explanation returns the situation that explains a difference, or "".
func (s *sequence) explanation(o outcomes) string {
	if o.ours == o.theirs {
		return ""
	}
	for _, e := range s.situations {
		if e.explains(o) {
			return e.situation
		}
	}
	return ""
}

// check returns what is wrong with the outcomes. While a fault lasts, a side that has departed may be ahead of the other.
func (s *sequence) check(o outcomes, healed bool) error {
	if s.hasTwoWriters(o.ours) {
		return errors.New("ha-sidecar reports an exclusive volume as attached to two nodes")
	}
	if s.exception != "" && !healed {
		return nil
	}
	if s.deletesMore(o) {
		return errors.New("ha-sidecar has deleted a volume that upstream keeps")
	}
	if healed {
		if err := s.checkCaughtUp(o); err != nil {
			return err
		}
	}
	if s.exception != "" {
		return nil
	}
	for n := range nodes {
		if s.detachesMore(o, n) {
			return fmt.Errorf("ha-sidecar has detached the disk from node %s, and upstream has not", n.zone())
		}
	}
	if o.ours != o.theirs && s.explanation(o) == "" {
		return errors.New("the manual does not list this difference")
	}
	return nil
}

func (s *sequence) hasTwoWriters(o outcome) bool {
	return !s.ours.shared && o.attachments[nodeA].Attached && o.attachments[nodeB].Attached
}

// checkCaughtUp fails if ha-sidecar lacks a binding or an attachment of upstream's that no situation forbids.
func (s *sequence) checkCaughtUp(o outcomes) error {
	for r := range roles {
		ours := o.ours.volumes[r]
		waits := ours.Claimed && !ours.Bound && !ours.Terminating
		forbidden := r == clone && s.isIn(unusableVolume)
		if o.theirs.volumes[r].Bound && waits && !forbidden {
			return errors.New("upstream has bound a claim, and ha-sidecar has not")
		}
	}
	for n := range nodes {
		ours, theirs := o.ours.attachments[n], o.theirs.attachments[n]
		forbidden := !s.ours.shared && o.ours.attachments[1-n].Exists
		if theirs.wanted() && theirs.Attached && !ours.Attached && !forbidden {
			return fmt.Errorf("upstream has attached the volume to node %s, and ha-sidecar has not", n.zone())
		}
	}
	return nil
}

// detachesMore reports whether only ha-sidecar has taken the disk from a node that uses it.
func (s *sequence) detachesMore(o outcomes, n node) bool {
	inUse := o.ours.attachments[n].wanted() && o.ours.attachments[n].Attached
	replaced := n == nodeA && s.isIn(newNodeID)
	return inUse && !replaced && slices.Contains(s.ours.detachedFrom(), n.id()) && !slices.Contains(s.theirs.detachedFrom(), n.id())
}

func (s *sequence) isIn(situation string) bool {
	return slices.ContainsFunc(s.situations, func(e *exception) bool { return e.situation == situation })
}

// deletesMore reports whether ha-sidecar has deleted a volume that upstream keeps. Once it has finished a clone that
// upstream leaves Pending, both claims were bound, and the volume of each may go with its claim.
func (s *sequence) deletesMore(o outcomes) bool {
	ordered := func(r role) bool { return s.finishedClone && r != successor && !o.ours.volumes[r].Claimed }
	for r := range roles {
		if theirs := o.theirs.volumes[r]; o.ours.volumes[r].Deleted && theirs.Stored && !theirs.Deleted && !ordered(r) {
			return true
		}
	}
	// Older data is on the disk of the original.
	return o.ours.olderDeleted && !o.theirs.olderDeleted && !ordered(original)
}

func (s *sequence) describe(o outcomes) string {
	return fmt.Sprintf("%s %+v\nafter  %q\nours   %s\ntheirs %s", s.name, s.ours.setting, s.done, o.ours, o.theirs)
}
