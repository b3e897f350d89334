package budget

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// TrialTimeout is how long the pods of a trial may take to run elsewhere. It covers a fence and the
	// kubelet's backoff after failed mounts.
	TrialTimeout = 5 * time.Minute
	// TrialMinRunTime is how long the pods must run for the trial to succeed. A container that cannot use
	// its volume exits sooner.
	TrialMinRunTime = 10 * time.Second
)

// Trial is a move that the half-open circuit breaker let through.
type Trial struct {
	Node    string
	Volumes []volume.Handle
	// Bystanders are the users of the volumes that were not moved, and cannot be expected to run.
	Bystanders []types.UID
	// At is when the trial began. Runs is the time since which all other users have been running, or zero.
	At, Runs time.Time
	// Over is true once the trial has failed. It still succeeds if its pods run later.
	Over bool
}

// User is a pod that uses a volume of a trial, on any node or none.
type User struct {
	Pod *v1.Pod
	// HasFailingVolume is true if one of the pod's volumes is reported to fail, confirmed or not.
	HasFailingVolume bool
	// NodeFailsSince is when the latest of those failures began, if none is known to be of this pod's own mount. It is zero otherwise.
	NodeFailsSince time.Time
}

// isDown reports whether one of a trial's pods does not work. A failure that the successor's node reported before the
// trial is about other pods, which share the volume and still have their old mounts, so it does not count. For the pod
// that has yet to leave, every failure counts.
func (b *Budget) isDown(t Trial, u User) bool {
	isSuccessor := !b.ledger.hasGrant(u.Pod.UID)
	ofOthers := isSuccessor && !u.NodeFailsSince.IsZero() && u.NodeFailsSince.Before(t.At)
	fails := u.HasFailingVolume && !ofOthers
	return fails || !move.Runs(u.Pod)
}

func (t Trial) concerns(r Request) bool {
	return t.Node == r.Node && slices.ContainsFunc(r.Volumes, func(h volume.Handle) bool { return slices.Contains(t.Volumes, h) })
}

// pollInterval is how often the pods of the trial are checked.
func (t Trial) pollInterval() time.Duration {
	if t.Over && t.Runs.IsZero() {
		return 30 * time.Second
	}
	return time.Second
}

// startTrial makes a move a trial, while the breaker is half-open.
func (b *Budget) startTrial(r Request) {
	if !b.needsTrial(r) || b.isTrial(r) {
		return
	}

	t := Trial{Node: r.Node, Volumes: r.Volumes, At: b.seen.Now}
	for _, u := range b.seen.UsersOf(r.Volumes) {
		crashes := move.HasStarted(u.Pod) && !move.Runs(u.Pod)
		affected := u.Pod.Spec.NodeName == r.Node || u.HasFailingVolume || crashes
		if affected && !slices.Contains(r.Pods, u.Pod) {
			t.Bystanders = append(t.Bystanders, u.Pod.UID)
		}
	}

	b.ledger.Trials = append(slices.DeleteFunc(b.ledger.Trials, func(old Trial) bool { return old.concerns(r) }), t)
}

// updateTrials ends the trials that have succeeded or timed out, and updates the breaker.
func (b *Budget) updateTrials() (succeeded []Trial) {
	now := b.seen.Now
	breakers := b.ledger.Breakers

	var left []Trial
	for _, t := range b.ledger.Trials {
		users := slices.DeleteFunc(b.seen.UsersOf(t.Volumes), func(u User) bool { return slices.Contains(t.Bystanders, u.Pod.UID) })
		t.Runs = heldSince(t.Runs, now, len(users) > 0 && !slices.ContainsFunc(users, func(u User) bool { return b.isDown(t, u) }))

		if hasLasted(t.Runs, now, TrialMinRunTime) {
			for _, circuit := range b.testedBy(t) {
				breakers[circuit] = breakers[circuit].succeeded()
			}
			succeeded = append(succeeded, t)
			continue
		}

		if !t.Over && hasLasted(t.At, now, TrialTimeout) {
			t.Over = true
			// Pods that never left their node prove nothing about the storage.
			if slices.ContainsFunc(users, func(u User) bool { return u.Pod.Spec.NodeName != t.Node }) {
				for _, circuit := range b.pausedBy(t) {
					breakers[circuit] = breakers[circuit].failed(now, b.limits.Cooldown)
				}
			}
		}

		wasDeleted := t.Over && len(users) == 0
		if !wasDeleted {
			left = append(left, t)
		}
	}

	b.ledger.Trials = left
	return succeeded
}

func (b *Budget) isTrial(r Request) bool {
	return slices.ContainsFunc(b.ledger.Trials, func(t Trial) bool { return !t.Over && t.concerns(r) })
}

// testedBy returns the circuits whose breakers wait for the result of a trial.
func (b *Budget) testedBy(t Trial) (circuits []Circuit) {
	for _, storage := range b.storagesOf(t.Volumes) {
		if circuit := b.ledger.CircuitOf(storage); b.ledger.Breakers[circuit].Open && !slices.Contains(circuits, circuit) {
			circuits = append(circuits, circuit)
		}
	}
	return circuits
}

// pausedBy returns the circuits for which a trial has failed. The driver's other classes have waited for its result in
// place of a first trial of their own, so they pause too.
func (b *Budget) pausedBy(t Trial) []Circuit {
	tested := b.testedBy(t)
	paused := slices.Clone(tested)
	for circuit, breaker := range b.ledger.Breakers {
		hasWaited := slices.ContainsFunc(tested, func(other Circuit) bool { return other.mayFailWith(circuit.Storage) })
		if hasWaited && circuit.HasPaths && breaker.Trials == 1 && !slices.Contains(tested, circuit) {
			paused = append(paused, circuit)
		}
	}
	return paused
}

func (b *Budget) trialsUnderWay(circuit Circuit) int {
	return b.countTrials(func(t Trial) bool { return !t.Over && slices.Contains(b.testedBy(t), circuit) })
}

// hasRoomForTrial reports whether a half-open breaker allows one more move.
func (b *Budget) hasRoomForTrial(circuit Circuit) bool {
	if allowed := b.ledger.Breakers[circuit].Trials; allowed > 1 {
		return b.trialsUnderWay(circuit) < allowed
	}

	// If the whole storage is down, a first trial for each of its classes would only stop more pods.
	return b.countTrials(func(t Trial) bool {
		return !t.Over && slices.ContainsFunc(b.storagesOf(t.Volumes), circuit.mayFailWith)
	}) == 0
}

// FailedTrials counts the failed trials of a volume.
func (b *Budget) FailedTrials(key volume.Key) int {
	r := Request{Node: key.Node, Volumes: []volume.Handle{key.Handle}}
	return b.countTrials(func(t Trial) bool { return t.Over && t.concerns(r) })
}

func (b *Budget) countTrials(counts func(Trial) bool) (n int) {
	for _, t := range b.ledger.Trials {
		if counts(t) {
			n++
		}
	}
	return n
}
