package move

import "github.com/ha-sidecar/ha-sidecar/pkg/status"

// Progress is the state of a move, before Word gives it the texts that a user reads.
type Progress struct {
	// Move has the last error as its message, and no reason.
	status.Move
	// Why is what the step waits for, or zero.
	Why Finding
	// NextObstacle would keep the pods down even if a user removed that one. It is zero if none is known.
	NextObstacle Finding
}

// Word returns the move as ha-sidecar status shows it.
func (p Progress) Word(s Subject) status.Move {
	if p.Why.Reason != "" {
		p.Reason = string(p.Why.Reason)
		p.Message = p.Why.Message(s)
		p.Move.Why = p.Why.Explanation()
		p.Remedy = p.Why.RemedyFor(s)
	}
	return p.Move
}
