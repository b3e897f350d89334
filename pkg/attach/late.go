package attach

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// graceMax bounds how long a call without an answer makes others wait after it ended
// here. The call's own deadline has passed by then, or the driver has gone.
const graceMax = time.Minute

// rechecks are the times after a publish without a clear answer at which a volume that
// was detached since is detached again. A driver that works on past every deadline may
// have attached it meanwhile, and no VolumeAttachment says so any more.
var rechecks = [...]time.Duration{time.Minute, 5 * time.Minute, 20 * time.Minute}

// mayLand reports whether a call that ended with err may still take effect. An answer
// of the driver to this very call ends it, whatever it did.
func mayLand(err error) bool {
	if volume.OutcomeOf(err) != volume.OutcomeUncertain {
		return false
	}
	code, ok := codeOf(err)
	return !ok || interrupted(code)
}

// interrupted reports whether a gRPC code means that the call ended without a result.
func interrupted(code codes.Code) bool {
	return code == codes.DeadlineExceeded || code == codes.Canceled || code == codes.Unavailable || code == codes.Aborted
}

// lateUntil is until when calls of each kind may still take effect: those of a former
// leader, and our own that got no answer.
type lateUntil struct{ publish, unpublish time.Time }

func (u lateUntil) at(now time.Time) Late {
	return Late{Publish: now.Before(u.publish), Unpublish: now.Before(u.unpublish)}
}

// extend adds calls that may take effect until then.
func (u *lateUntil) extend(kinds Late, until time.Time) {
	if kinds.Publish && until.After(u.publish) {
		u.publish = until
	}
	if kinds.Unpublish && until.After(u.unpublish) {
		u.unpublish = until
	}
}

// left is how long it takes until one kind fewer may take effect; 0: none may now.
func (u lateUntil) left(now time.Time) time.Duration {
	publish, unpublish := max(u.publish.Sub(now), 0), max(u.unpublish.Sub(now), 0)
	if publish == 0 || unpublish == 0 {
		return max(publish, unpublish)
	}
	return min(publish, unpublish)
}

// lateAt is for a key and for the same machine by another name: the driver knows the
// node ID alone.
func (v *volumeEntry) lateAt(e *keyEntry, nodeID string) lateUntil {
	late := e.late
	for _, o := range v.keys {
		if o != e && o.nodeID != "" && (o.nodeID == nodeID || o.nodeID == e.nodeID) {
			late.extend(Late{Publish: true}, o.late.publish)
			late.extend(Late{Unpublish: true}, o.late.unpublish)
		}
	}
	return late
}

// leftBehind notes what a call of ours that ended with err may still do.
func (e *keyEntry) leftBehind(kind Late, err error, now time.Time, grace time.Duration) {
	if mayLand(err) {
		e.late.extend(kind, now.Add(grace))
	}
	if kind.Publish && volume.OutcomeOf(err) == volume.OutcomeUncertain {
		e.unclear = now
	}
	if err == nil || answers(err) {
		e.answeredAt = now
	}
}

// recheck is how long it takes until a detached volume that no VolumeAttachment speaks
// of is to be detached once more: 0 or less if that is due. ok is false if it never is.
// A call that the driver has not answered, since it was down, is made again.
func (e *keyEntry) recheck(now time.Time) (wait time.Duration, ok bool) {
	if !e.detached() {
		return 0, false
	}
	for _, after := range rechecks {
		at, lapses := e.unclear.Add(after), e.unclear.Add(2*after)
		if at.After(e.answeredAt) && now.Before(lapses) {
			return at.Sub(now), true
		}
	}
	return 0, false
}

// remembered reports whether the key is kept for late calls though nothing is there.
func (e *keyEntry) remembered(now time.Time) bool {
	_, again := e.recheck(now)
	return again || e.late.at(now) != Late{}
}

// detached reports whether the key is kept only since a publish may take effect late: if
// the driver lists the volume there, that has happened.
func (e *keyEntry) detached() bool {
	return !e.unclear.IsZero() && len(e.refs) == 0 && !e.state().MayHold()
}

// answers reports whether an error is the driver's answer to a call that it has
// finished with, as opposed to one that was broken off, or is still at work, or
// never came to it.
func answers(err error) bool {
	code, ok := codeOf(err)
	return ok && !interrupted(code) && code != codes.ResourceExhausted
}

// codeOf is the gRPC code of an error of the driver; ok is false for others.
func codeOf(err error) (code codes.Code, ok bool) {
	st, ok := status.FromError(err)
	if !ok || st.Code() == codes.OK {
		return codes.OK, false
	}
	return st.Code(), true
}
