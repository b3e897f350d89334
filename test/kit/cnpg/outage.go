package cnpg

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// Outage is what the client got after a fault of the primary.
type Outage struct {
	// Down is the longest time without a commit.
	Down time.Duration
	// Over is false if no other pod has committed yet.
	Over bool
	// Steps are in order.
	Steps []Step
}

// Step is something that happened after the fault.
type Step struct {
	What  string
	After time.Duration
}

func (o Outage) String() string {
	text := fmt.Sprintf("still down after %.0f s", o.Down.Seconds())
	if o.Over {
		text = fmt.Sprintf("%.0f s without a commit", o.Down.Seconds())
	}
	var steps []string
	for _, step := range o.Steps {
		steps = append(steps, fmt.Sprintf("%s %.1f", step.What, step.After.Seconds()))
	}
	return text + " (seconds after the fault: " + strings.Join(steps, ", ") + ")"
}

// AwaitSuccessor waits until a pod other than the old primary commits. If patience is not 0, it also returns once
// there has been no commit for that long.
func (db *Database) AwaitSuccessor(ctx context.Context, old *v1.Pod, began time.Time, patience time.Duration) (Outage, error) {
	err := db.world.Await(ctx, "another pod of "+db.Name+" commits", func() bool {
		last := db.LastCommit()
		return last.Pod != old.UID || patience > 0 && time.Since(last.Acknowledged) >= patience
	})
	outage := measure(db.client.Commits(), old, began, time.Now())
	outage.Steps = append(outage.Steps, db.steps(old, began)...)
	slices.SortFunc(outage.Steps, func(a, b Step) int { return cmp.Compare(a.After, b.After) })
	return outage, err
}

// measure needs a commit from before the fault.
func measure(commits []postgres.Commit, old *v1.Pod, began, now time.Time) (o Outage) {
	for i, commit := range commits {
		if commit.Acknowledged.Before(began) {
			continue
		}
		o.Down = max(o.Down, commit.Acknowledged.Sub(commits[i-1].Acknowledged))
		if commit.Pod != old.UID {
			o.Over, o.Steps = true, []Step{{"first commit", commit.Acknowledged.Sub(began)}}
			return o
		}
	}
	return Outage{Down: now.Sub(commits[len(commits)-1].Acknowledged)}
}

// steps finds what Kubernetes, ha-sidecar and the operator have done since the fault.
func (db *Database) steps(old *v1.Pod, began time.Time) (steps []Step) {
	event := func(reason string) func(rig.Change) bool {
		return func(c rig.Change) bool {
			e, ok := c.New.(*v1.Event)
			return ok && e.InvolvedObject.Name == db.Name && e.Reason == reason
		}
	}
	for what, match := range map[string]func(rig.Change) bool{
		"node not ready": func(c rig.Change) bool {
			node, ok := c.New.(*v1.Node)
			return ok && node.Name == old.Spec.NodeName && !nodestate.Reported(node).Ready()
		},
		// Any change makes the operator ask every instance for its status.
		"pod first changed": func(c rig.Change) bool {
			pod, ok := c.Old.(*v1.Pod)
			return ok && pod.UID == old.UID
		},
		"pod gone": func(c rig.Change) bool {
			pod, ok := c.Old.(*v1.Pod)
			return ok && pod.UID == old.UID && c.Verb == "deleted"
		},
		"pod recreated": func(c rig.Change) bool {
			pod, ok := c.New.(*v1.Pod)
			return ok && pod.Name == old.Name && pod.UID != old.UID
		},
		"operator elected": func(c rig.Change) bool {
			e, ok := c.New.(*v1.Event)
			return ok && e.Reason == "LeaderElection" && e.Namespace == operatorNamespace
		},
		"failover begun": event("FailingOver"),
		"replica chosen": event("FailoverTarget"),
	} {
		if at, found := db.world.Observer.First(began, match); found {
			steps = append(steps, Step{what, at.Sub(began)})
		}
	}
	return steps
}
