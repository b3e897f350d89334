// Package history keeps the last outages of an installation in one ConfigMap, for kubectl ha-sidecar history. No decision
// reads it, and no move waits for it (ADR 77).
//
// The leader's Recorder (recorder.go) merges the pods that are down and the records of moves into the entries (merge.go),
// keeps those within their bound (bound.go), and stores them (configmap.go).
package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// resumesWithin is how soon after its end an outage on the same node counts as the same one. A new leader needs some
	// of that time to find it again.
	resumesWithin = 30 * time.Second
	// maxClaims and maxMessage bound an entry, whatever a pod's spec has.
	maxClaims  = 4
	maxMessage = 300
)

// Observation is what a leader knows at one moment.
type Observation struct {
	Now time.Time
	// previous is the Now of this leader's observation before, or zero.
	previous time.Time
	Down     []status.Outage
	// Moves are the recent ones, with their claims.
	Moves []status.PastMove
	// ReadySince returns when a pod with one of some claims last became Ready, or zero.
	ReadySince func(namespace string, claims []string) time.Time
}

// entries are outages in the order in which they were added.
type entries struct {
	list []*status.PastOutage
	// positions has those in list for each of keysOf, by their node and for anyNode. A share may fail on thousands.
	positions map[keyOnNode][]int
}

type keyOnNode struct{ key, node string }

const anyNode = "*"

// keysOf names what an outage is about: the claims, which outlast a pod, or else the pod.
func keysOf(namespace, pod string, claims []string) (keys []string) {
	if len(claims) == 0 {
		return []string{namespace + "/pod/" + pod}
	}

	for _, claim := range claims {
		keys = append(keys, namespace+"/pvc/"+claim)
	}
	return keys
}

// merge returns the stored outages with all that an observation adds. It changes nothing if it is repeated, so every
// leader can merge what it sees, whatever an earlier one has stored.
func merge(stored []status.PastOutage, seen Observation) []status.PastOutage {
	all := &entries{positions: map[keyOnNode][]int{}}
	for _, e := range stored {
		all.add(e)
	}

	// The records of moves come first, since their times are the same for every leader.
	moves := slices.SortedFunc(slices.Values(seen.Moves), func(a, b status.PastMove) int { return a.Began.Compare(b.Began) })
	for _, m := range moves {
		all.mergeMove(m)
	}

	lasting := map[*status.PastOutage]bool{}
	for _, o := range seen.Down {
		if e := all.mergeOutage(o); e != nil {
			lasting[e] = true
		}
	}

	for _, e := range all.list {
		if e.Ended.IsZero() && !lasting[e] {
			e.Ended = findEnd(e, seen)
		}
	}
	return bounded(all.list)
}

func (all *entries) add(e status.PastOutage) *status.PastOutage {
	e.Claims = e.Claims[:min(len(e.Claims), maxClaims)]
	for _, key := range keysOf(e.Namespace, e.Pod, e.Claims) {
		for _, at := range []keyOnNode{{key, e.From}, {key, anyNode}} {
			all.positions[at] = append(all.positions[at], len(all.list))
		}
	}
	all.list = append(all.list, &e)
	return &e
}

// find returns the newest entry from a node that has one of the keys and matches, or nil.
func (all *entries) find(keys []string, node string, matches func(*status.PastOutage) bool) *status.PastOutage {
	newest := -1
	for _, key := range keys {
		for _, i := range slices.Backward(all.positions[keyOnNode{key, node}]) {
			if matches(all.list[i]) {
				newest = max(newest, i)
				break
			}
		}
	}

	if newest < 0 {
		return nil
	}
	return all.list[newest]
}

// lastedUntil reports whether an outage had not ended well before a time.
func lastedUntil(e *status.PastOutage, at time.Time) bool {
	return e.Ended.IsZero() || at.Before(e.Ended.Add(resumesWithin))
}

// mergeMove completes the entry of the outage that a move has ended, or adds one.
func (all *entries) mergeMove(m status.PastMove) {
	for namespace, claims := range byNamespace(m.Claims) {
		e := all.find(keysOf(namespace, "", claims), m.From, func(e *status.PastOutage) bool { return isOfMove(e, m) })
		if e == nil {
			e = all.add(status.PastOutage{Namespace: namespace, Claims: claims, From: m.From})
		}

		if pods := byNamespace(m.Pods)[namespace]; len(pods) > 0 && !slices.Contains(pods, e.Pod) {
			e.Pod = pods[0]
		}
		e.Failure, e.Way = m.Failure, m.Way
		e.To = cmp.Or(m.To, e.To)

		e.Failed = move.Earlier(e.Failed, stamp(cmp.Or(m.Failed, m.Began)))
		e.Began = move.Earlier(e.Began, stamp(m.Began))
		e.Confirmed = move.Earlier(e.Confirmed, stamp(m.Confirmed))
		e.Fenced = move.Latest(e.Fenced, stamp(m.Fenced))
		e.Ended = cmp.Or(stamp(m.Recovered), e.Ended)
	}
}

// isOfMove reports whether a move belongs to an entry about the same node and claim.
func isOfMove(e *status.PastOutage, m status.PastMove) bool {
	if e.Way == "" {
		return !e.Failed.After(m.Ended) && lastedUntil(e, m.Began)
	}

	// Each volume of a pod has a record of its own, and a new leader dates a move that it finishes anew.
	overlaps := !e.Began.After(m.Ended) && (e.Ended.IsZero() || m.Began.Before(e.Ended))
	return overlaps || e.Began.Equal(stamp(m.Began))
}

// mergeOutage returns the entry of a pod that is down, or nil if that outage is not worth one yet.
func (all *entries) mergeOutage(o status.Outage) *status.PastOutage {
	// A new leader may see only that the successor does not start, on its new node.
	from := o.Node
	if o.Failure == status.Stuck {
		from = anyNode
	}

	e := all.find(keysOf(o.Namespace, o.Name, o.Claims), from, func(e *status.PastOutage) bool { return continues(e, o) })
	if e == nil && !isWorthKeeping(o) {
		return nil
	}
	if e == nil {
		e = all.add(status.PastOutage{Namespace: o.Namespace, Pod: o.Name, Claims: o.Claims, Failure: o.Failure, From: o.Node, Failed: stamp(o.Since)})
	}

	if e.Way == "" {
		e.Ended = time.Time{}
	}
	e.To = cmp.Or(e.To, o.To)
	if o.To != "" && o.Name != e.Pod {
		e.Successor = o.Name
	}

	// Only a new reason is worth a write. A message may change with each attempt.
	if o.Blocked && o.Reason != e.Reason {
		e.Reason = o.Reason
		e.Message = text.Truncate(o.Message, maxMessage)
	}
	return e
}

// continues reports whether an outage is that of an entry about the same pod or claim.
func continues(e *status.PastOutage, o status.Outage) bool {
	if o.Failure == status.Stuck {
		isStuckAgain := e.Failure == status.Stuck && lastedUntil(e, o.Since)
		return e.Ended.IsZero() || isStuckAgain
	}

	// Once a pod has moved and recovered, a failure that begins later is another one.
	if e.Way != "" && !e.Ended.IsZero() {
		return stamp(o.Since).Before(e.Ended)
	}
	return lastedUntil(e, o.Since)
}

// isWorthKeeping leaves out a node that has only missed a few heartbeats, and a pod that is only slow to start.
func isWorthKeeping(o status.Outage) bool {
	if o.Failure == status.Stuck {
		return o.Pages
	}
	return o.Blocked || o.Step != status.Detecting && o.Step != status.Starting
}

// findEnd dates the end of an outage that is over. The pod knows it better than a leader that may have been away.
func findEnd(e *status.PastOutage, seen Observation) time.Time {
	stillDown := move.Latest(e.Failed, seen.previous.Add(-resumesWithin))
	if ready := seen.ReadySince(e.Namespace, e.Claims); ready.After(stillDown) && ready.Before(seen.Now) {
		return stamp(ready)
	}
	return stamp(seen.Now)
}

// Join returns the outages of several installations, the oldest first. Each of them records a pod that has its volumes.
func Join(outages []status.PastOutage) (joined []status.PastOutage) {
	all := &entries{positions: map[keyOnNode][]int{}}
	for _, next := range slices.SortedFunc(slices.Values(outages), compare) {
		e := all.find(keysOf(next.Namespace, next.Pod, next.Claims), next.From, func(e *status.PastOutage) bool {
			return e.Ended.IsZero() || next.Failed.Before(e.Ended)
		})

		switch {
		case e == nil:
			all.add(next)
		case e.Way == "" && next.Way != "": // the one that has moved the pod knows more
			*e = next
		}
	}

	for _, e := range all.list {
		joined = append(joined, *e)
	}
	return joined
}

// stamp returns a time as it is stored.
func stamp(t time.Time) time.Time { return t.UTC().Truncate(time.Second) }

// byNamespace sorts out names of the form NAMESPACE/NAME.
func byNamespace(keys []string) map[string][]string {
	names := map[string][]string{}
	for _, key := range keys {
		namespace, name, _ := strings.Cut(key, "/")
		names[namespace] = append(names[namespace], name)
	}
	return names
}
