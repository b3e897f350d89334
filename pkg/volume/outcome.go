package volume

import "errors"

// Outcome classifies the effect of a CSI call, which decides what may follow.
type Outcome string

const (
	// OutcomeOK: the call succeeded.
	OutcomeOK Outcome = "ok"
	// OutcomeFinal: the call had no effect and will not have one; the same
	// request is refused again.
	OutcomeFinal Outcome = "final"
	// OutcomeUncertain: the call may have taken effect, or may yet.
	OutcomeUncertain Outcome = "uncertain"
	// OutcomeRetry: the call had no effect; it is worth trying again.
	OutcomeRetry Outcome = "retry"
)

// Outcomer is implemented by errors that know their outcome.
type Outcomer interface{ Outcome() Outcome }

// OutcomeOf returns the outcome of err. An error without one is uncertain: it must never be treated as
// "nothing happened".
func OutcomeOf(err error) Outcome {
	if err == nil {
		return OutcomeOK
	}
	var o Outcomer
	if errors.As(err, &o) {
		return o.Outcome()
	}
	return OutcomeUncertain
}
