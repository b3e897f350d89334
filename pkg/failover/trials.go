package failover

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// trialTimeout is how long the pods of a trial may take to run elsewhere. It is
	// long enough for a fence, and for the pauses of a kubelet whose mounts fail.
	trialTimeout = 5 * time.Minute
	// trialRuns is how long the pods must have run before the trial has succeeded: a
	// container that cannot use its volume ends sooner.
	trialRuns = 10 * time.Second
	// trialAgain is the time between two looks at the pods of a trial.
	trialAgain = time.Second
)

// Trial is a move that the half-open circuit breaker let through.
type Trial struct {
	// Node is the one that the pods left.
	Node    string
	Volumes []volume.Handle
	At      time.Time
	// Runs is since when all pods that use the volumes run and can reach them; zero
	// while they do not.
	Runs time.Time
	// Over is true once the trial has failed. Should its pods run later, it has
	// succeeded after all.
	Over bool
}

// judgeTrials looks at what has become of the trials, and returns how many are under
// way.
func (d *decider) judgeTrials() (underWay int) {
	b, cooldown := &d.memory.Breaker, d.s.Policy.StormCooldown
	var left []Trial
	for _, t := range d.memory.Trials {
		users := d.usersOf(t.Volumes)
		runs := len(users) > 0 && !slices.ContainsFunc(users, func(p *podView) bool { return !d.runsWell(p) })
		switch {
		case !runs:
			t.Runs = time.Time{}
		case t.Runs.IsZero():
			t.Runs = d.now
		}
		switch {
		case runs && d.now.Sub(t.Runs) >= trialRuns:
			for _, handle := range t.Volumes {
				if key := (volume.Key{Handle: handle, Node: t.Node}); d.verdicts[key].Suspect() {
					d.memory.Cleared[key] = struct{}{}
				}
			}
			*b = b.succeeded()
			continue
		case t.Over && len(users) == 0:
			continue
		case !t.Over && d.now.Sub(t.At) >= trialTimeout:
			if len(users) == 0 {
				continue // Somebody has deleted what used the volumes.
			}
			t.Over = true
			// Pods that never left say nothing about the storage.
			if slices.ContainsFunc(users, func(p *podView) bool { return p.pod.Spec.NodeName != t.Node }) {
				*b = b.failed(d.now, cooldown)
			}
		}
		if !t.Over {
			underWay++
		}
		left = append(left, t)
	}
	d.memory.Trials = left
	return underWay
}

// usersOf lists the pods of all nodes, and of none, that use one of the volumes.
func (d *decider) usersOf(handles []volume.Handle) (users []*podView) {
	uses := func(p *podView) bool {
		return slices.ContainsFunc(p.uses, func(u use) bool {
			if !u.ours {
				return false
			}
			handle, _ := d.handleOf(u.pv)
			return slices.Contains(handles, handle)
		})
	}
	pods := slices.Clone(d.pending)
	for _, node := range d.nodes {
		pods = append(pods, d.view(node).pods...)
	}
	for _, p := range pods {
		if uses(p) {
			users = append(users, p)
		}
	}
	return users
}

// runsWell reports whether the containers of a pod run, and no volume of the driver is
// reported inaccessible to them, confirmed or not.
func (d *decider) runsWell(p *podView) bool {
	return p.pod.Status.Phase == v1.PodRunning && p.pod.DeletionTimestamp == nil &&
		!slices.ContainsFunc(p.pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Running == nil }) &&
		!slices.ContainsFunc(p.uses, func(u use) bool {
			if !u.ours {
				return false
			}
			handle, _ := d.handleOf(u.pv)
			return d.adverse(volume.Key{Handle: handle, Node: p.pod.Spec.NodeName}) || d.adverse(volume.Key{Handle: handle})
		})
}

func (d *decider) adverse(key volume.Key) bool {
	return d.verdicts[key].State.Severity() >= volume.StateInaccessible.Severity()
}

// trialOf finds the trial under way that a closure belongs to, -1 for none.
func (d *decider) trialOf(c Closure) int {
	return slices.IndexFunc(d.memory.Trials, func(t Trial) bool { return !t.Over && t.concerns(c) })
}

func (t Trial) concerns(c Closure) bool {
	return t.Node == c.Node && slices.ContainsFunc(c.Volumes, func(v VolumeRef) bool { return slices.Contains(t.Volumes, v.Handle) })
}

func (d *decider) trialsUnderWay() (n int) {
	for _, t := range d.memory.Trials {
		if !t.Over {
			n++
		}
	}
	return n
}

// try makes the move of a closure a trial, while the breaker is half-open.
func (d *decider) try(c Closure) {
	if d.memory.Breaker.State() != BreakerHalfOpen || d.trialOf(c) >= 0 {
		return
	}
	d.memory.Trials = slices.DeleteFunc(d.memory.Trials, func(t Trial) bool { return t.concerns(c) })
	t := Trial{Node: c.Node, At: d.now}
	for _, v := range c.Volumes {
		t.Volumes = append(t.Volumes, v.Handle)
	}
	d.memory.Trials = append(d.memory.Trials, t)
}

// failedTrials counts the failed trials of the volume.
func (d *decider) failedTrials(key volume.Key) (n int) {
	for _, t := range d.memory.Trials {
		if t.Over && t.Node == key.Node && slices.Contains(t.Volumes, key.Handle) {
			n++
		}
	}
	return n
}

// breakerLook is when the circuit breaker may change though nothing in the cluster
// does; zero for never.
func (d *decider) breakerLook() (at time.Time) {
	b := d.memory.Breaker
	switch b.State() {
	case BreakerOpen:
		at = b.Until
		if !b.Calm.IsZero() {
			at = earlier(at, b.Calm.Add(d.s.Policy.StormCooldown))
		}
	case BreakerHalfOpen:
		if !b.Calm.IsZero() {
			at = b.Calm.Add(d.s.Policy.StormCooldown)
		}
	}
	for _, t := range d.memory.Trials {
		again := lookAgain
		if !t.Over || !t.Runs.IsZero() {
			again = trialAgain
		}
		at = earlier(at, d.now.Add(again))
	}
	return at
}
