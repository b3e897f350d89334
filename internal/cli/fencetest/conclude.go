package fencetest

import (
	"context"
	"errors"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// store writes the result to the ConfigMap from which ha-sidecar learns whether it may use the fence. A result is for one
// access mode and backend of the class (classfence.Sort). An inconclusive test leaves an earlier result as it is.
func (t *test) store(ctx context.Context) error {
	outcome, reason := judge(t.seen)
	if outcome == classfence.Unproven {
		return nil
	}
	return t.Await(ctx, "the result to be stored, without which it has no effect", func() error {
		return classfence.StoreResult(ctx, t.configMaps(), t.class, t.kind, classfence.Result{Outcome: outcome, Reason: reason, Node: t.record.Node, Sort: &t.seen.sort}, t.sorts...)
	})
}

// conclude stores the result, cleans up and prints the verdict. stopped is why the test ended early, or nil.
func (t *test) conclude(ctx context.Context, stopped error) (int, error) {
	outcome, reason := judge(t.seen)
	err := t.store(ctx)

	// After a pass, declare may annotate the StorageClass with the fence. If the result was not stored, the class would
	// declare a fence that ha-sidecar does not know to have passed.
	if err == nil && outcome == classfence.Passed {
		t.isPassStored = true
	}
	err = errors.Join(err, t.cleanUp(ctx))

	t.Say("")
	switch {
	case outcome == classfence.Failed:
		t.printFailure(reason)
		return scratch.ExitFailed, err
	case outcome == classfence.Passed:
		t.printPass(reason)
	case errors.Is(stopped, statuscmd.ErrInterrupted):
		err = errors.Join(statuscmd.ErrInterrupted, err)
	default:
		t.Say("INCONCLUSIVE: %s.", reason)
		if stopped != nil {
			t.Say("Cause: %v", stopped)
		}
		t.Say("No result was stored.")
		return scratch.ExitInconclusive, err
	}
	if err != nil {
		return scratch.ExitError, err
	}
	return 0, nil
}

func (t *test) printFailure(reason string) {
	t.Say("FAILED: the %s fence of StorageClass %s does not stop a writer on node %s:", t.kind, t.class.Name, t.record.Node)
	t.Say("%s.", reason)
	if t.kind.BlocksAddresses() {
		t.Say("The storage may see the node at further addresses. Run the node monitor, or state ALL of them with ha-sidecar's --fence-addresses.")
	}
	t.Say("ha-sidecar does not use this fence for the %s of the class until they pass. Use the power fence instead.", t.seen.sort)
}

func (t *test) printPass(reason string) {
	t.Say("PASSED: the %s fence of StorageClass %s stopped a writer on node %s, for %s:", t.kind, t.class.Name, t.record.Node, t.seen.sort)
	t.Say("%s.", reason)
}

func (r *run) printLimits() {
	r.Say("")
	r.Say("This test cannot prove:")
	r.Say("  - that a fence works, or completes, while the node or its host is hung, cut off or dead")
	r.Say("  - that it works on other nodes, or for other kinds of volumes")
	r.Say("  - that it works with other versions or settings of the driver and the storage; test again after a change")
	r.Say("  - that no write got through in the second or so that this command took to notice the acknowledgement")
}
