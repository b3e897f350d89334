package move

import (
	"cmp"
	"slices"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
)

// Finding is one argument for or against a move.
type Finding struct {
	Reason Reason
	// Detail and Remedy replace the meaning and the remedy in the reason's row. Both are optional.
	Detail, Remedy string
	// Note follows the remedy.
	Note string
	// ByFence is true if a fence that covers the volume has refused it.
	ByFence bool
	// KeepsPod is true if deleting the pod would do harm, so that status must not print that command.
	KeepsPod bool
	// StopsFirst is true if deleting the pod would start a second writer, so that the remedy must stop it in another way.
	StopsFirst bool
	// IsMisbound is true if a claim and its PersistentVolume do not name each other, so that their pod fits no node.
	IsMisbound bool
	// Until is when the finding may expire. It is zero if only a change in the cluster can end it.
	Until time.Time
	// Pod is the one that the remedy restarts or deletes, as NAMESPACE/NAME, if other pods wait for it.
	Pod string
	// Names are the namespaces of the objects that Detail, Remedy, Note and Pod name. Set it with Naming.
	Names Namespaces
}

// Effect is what the finding alone would do to the move.
func (f Finding) Effect() Effect { return f.Reason.Row().Effect }

// IsDelay reports whether the finding only postpones the move until a known time. An open circuit breaker
// does more: at its time, one trial begins.
func (f Finding) IsDelay() bool {
	if f.Until.IsZero() || f.Reason == BreakerOpen {
		return false
	}
	return f.Effect() == Delays
}

// Message explains the finding, and what to do on a node.
func (f Finding) Message(s Subject) string {
	return Join(". ", Join("; ", f.meaning(), f.RemedyFor(s)), f.Note)
}

// Explanation is the message without the remedy.
func (f Finding) Explanation() string {
	return Join(". ", f.meaning(), f.Note)
}

// meaning returns the detail, or else the text in the reason's row. The detail is cut, because it may quote one user's
// object, and is repeated for every pod that it concerns.
func (f Finding) meaning() string {
	if len(f.Detail) > text.MaxMessage {
		return text.Truncate(f.Detail, text.MaxMessage)
	}
	return cmp.Or(f.Detail, f.Reason.Row().Meaning)
}

// Join joins two parts of a message, of which either may be empty.
func Join(separator, first, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + separator + second
}

// Findings are the arguments about one move, in the order of the checks.
type Findings []Finding

// With appends the findings that are new.
func (fs Findings) With(more Findings) Findings {
	for _, f := range more {
		if !slices.Contains(fs, f) {
			fs = append(fs, f)
		}
	}
	return fs
}

var precedence = map[Effect]int{Delays: 1, Refuses: 2, Reports: 3}

// Effect is the strongest effect among the findings.
func (fs Findings) Effect() Effect {
	effect := Permits
	for _, f := range fs {
		if precedence[f.Effect()] > precedence[effect] {
			effect = f.Effect()
		}
	}
	return effect
}

// Allow reports whether nothing speaks against the move.
func (fs Findings) Allow() bool { return fs.Effect() == Permits }

// Primary returns the deciding finding, which is the first with the strongest effect. There must be one.
func (fs Findings) Primary() Finding {
	effect := fs.Effect()
	return fs[slices.IndexFunc(fs, func(f Finding) bool { return f.Effect() == effect })]
}

// Against returns the findings that speak against the move.
func (fs Findings) Against() Findings {
	return slices.DeleteFunc(slices.Clone(fs), func(f Finding) bool { return f.Effect() == Permits })
}

// Until is when the first finding may expire, or zero.
func (fs Findings) Until() (until time.Time) {
	for _, f := range fs {
		until = Earlier(until, f.Until)
	}
	return until
}

// Earlier returns the earlier of two times, of which zero means never.
func Earlier(a, b time.Time) time.Time {
	if b.IsZero() {
		return a
	}
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}

// Latest returns the latest of one or more times.
func Latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// KeepsMachineOn returns the refusal to switch off the machine of a node.
func KeepsMachineOn(node, why string) Findings {
	return Findings{{Reason: NoPowerFence, Detail: "the machine of node " + node + " is not switched off: " + why}}
}

// RefusalError is why a fence is not used, where NoFence would give the wrong remedy.
type RefusalError Finding

func (e RefusalError) Error() string { return e.Detail }
