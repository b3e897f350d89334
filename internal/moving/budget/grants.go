package budget

import (
	"maps"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

const (
	// grantTTL is how long a grant is kept after the last decision that involved it.
	grantTTL = 10 * time.Minute
	// SuccessorTimeout is how long a moved pod counts as pending while its successor is being created.
	SuccessorTimeout = 10 * time.Second
)

// Grant records that a pod or a VolumeAttachment has passed the limits.
type Grant struct {
	// At is when the move was granted, and Seen is when a decision last concerned it.
	At, Seen time.Time

	// Node is the one that the object leaves.
	Node string
	// Moving is true while the last decision was to move it, and MovingSince is when such decisions began.
	Moving      bool
	MovingSince time.Time
	// Pod is nil for a VolumeAttachment.
	Pod *v1.Pod
	// Gone is when the object was first missing from its node.
	Gone time.Time
}

func (r Request) uids() []types.UID {
	uids := slices.Clone(r.Attachments)
	for _, pod := range r.Pods {
		uids = append(uids, pod.UID)
	}
	return uids
}

func (l Ledger) hasGrant(uid types.UID) bool {
	_, ok := l.Grants[uid]
	return ok
}

// IsGranted reports whether all pods and attachments of a request have passed the limits.
func (b *Budget) IsGranted(r Request) bool {
	return !slices.ContainsFunc(r.uids(), func(uid types.UID) bool { return !b.ledger.hasGrant(uid) })
}

// GrantedAt is when the first object of a request passed the limits, or zero.
func (b *Budget) GrantedAt(r Request) (at time.Time) {
	for _, uid := range r.uids() {
		at = move.Earlier(at, b.ledger.Grants[uid].At)
	}
	return at
}

func (b *Budget) ungranted(r Request) []*v1.Pod {
	return slices.DeleteFunc(slices.Clone(r.Pods), func(pod *v1.Pod) bool { return b.ledger.hasGrant(pod.UID) })
}

// KeepGrant keeps the grants of a closure that still fails. It counts as moving again only after Begin.
func (b *Budget) KeepGrant(r Request) {
	for _, uid := range r.uids() {
		if g, ok := b.ledger.Grants[uid]; ok && !b.begun.Has(uid) {
			g.Seen = b.seen.Now
			g.Moving = false
			b.ledger.Grants[uid] = g
		}
	}
}

// Charge grants a move, and counts those of its pods that are new towards the rate and the backoff.
func (b *Budget) Charge(r Request) {
	now := b.seen.Now
	l := &b.ledger
	pods := b.ungranted(r)

	if len(pods) > 0 {
		l.Spent = append(l.Spent, Spending{At: now, Pods: len(pods)})
	}

	for _, pod := range pods {
		l.Grants[pod.UID] = Grant{At: now, Seen: now, Node: r.Node, Pod: pod}
		// Count from the last decision, so that replicas that move together count as one move.
		w := WorkloadOf(pod)
		l.Workloads[w] = History{Moves: b.before.Workloads[w].Moves + 1, Last: now}
	}
	for _, uid := range r.Attachments {
		l.Grants[uid] = Grant{At: now, Seen: now, Node: r.Node}
	}
}

// Begin notes that a granted move is carried out: it holds its node, and may be a trial.
func (b *Budget) Begin(r Request) {
	for _, uid := range r.uids() {
		g := b.ledger.Grants[uid]
		g.Moving = true
		if !b.before.Grants[uid].Moving {
			g.MovingSince = b.seen.Now
		}
		b.ledger.Grants[uid] = g
		b.begun.Insert(uid)
		b.expectHold(g)
	}

	b.startTrial(r)
}

// Leaving returns the grants of the pods that are leaving their nodes or have just left, in a fixed order.
func (b *Budget) Leaving() (grants []Grant) {
	for _, uid := range slices.Sorted(maps.Keys(b.ledger.Grants)) {
		if g := b.ledger.Grants[uid]; b.awaitsSuccessor(g) {
			grants = append(grants, g)
		}
	}
	return grants
}

func (b *Budget) awaitsSuccessor(g Grant) bool {
	movesPod := g.Moving && g.Pod != nil
	return movesPod && !hasLasted(g.Gone, b.seen.Now, SuccessorTimeout)
}

// updateGrants notes which objects have left their nodes.
func (b *Budget) updateGrants() {
	for uid, g := range b.ledger.Grants {
		g.Gone = heldSince(g.Gone, b.seen.Now, !b.seen.Present.Has(uid))
		b.ledger.Grants[uid] = g
		if g.Gone.IsZero() {
			b.expectHold(g)
		}
	}
}

// expireGrants drops old grants, and ends the moves that this decision no longer has.
func (b *Budget) expireGrants() {
	for uid, g := range b.ledger.Grants {
		switch age := b.seen.Now.Sub(g.Seen); {
		case age > grantTTL:
			delete(b.ledger.Grants, uid)
		case age != 0 && g.Gone.IsZero():
			g.Moving = false
			b.ledger.Grants[uid] = g
		}
	}
}
