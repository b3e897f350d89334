package fencetest

import (
	"context"
	"errors"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
)

// store leaves an earlier result as it is if this test is inconclusive.
func (t *test) store(ctx context.Context) error {
	outcome, reason := judge(t.seen)
	if outcome == classfence.Unproven {
		return nil
	}
	return t.await(ctx, "the result to be stored, without which it has no effect", func() error {
		return classfence.StoreResult(ctx, t.configMaps(), t.class, t.kind, classfence.Result{Outcome: outcome, Reason: reason, Node: t.record.Node, Sort: &t.seen.sort}, t.sorts...)
	})
}

// conclude stores the result, cleans up and prints the verdict. stopped is why the test ended early, or nil.
func (t *test) conclude(ctx context.Context, stopped error) (int, error) {
	err := errors.Join(t.store(ctx), t.cleanUp(ctx))
	outcome, reason := judge(t.seen)
	t.sayf("")
	switch {
	case outcome == classfence.Failed:
		t.printFailure(reason)
		return exitFailed, err
	case outcome == classfence.Passed:
		t.printPass(reason)
	case errors.Is(stopped, errInterrupted):
		err = errors.Join(errInterrupted, err)
	default:
		t.sayf("INCONCLUSIVE: %s.", reason)
		if stopped != nil {
			t.sayf("Cause: %v", stopped)
		}
		t.sayf("No result was stored.")
		return exitInconclusive, err
	}
	if err != nil {
		return exitError, err
	}
	return 0, nil
}

func (t *test) printFailure(reason string) {
	t.sayf("FAILED: the %s fence of StorageClass %s does not stop a writer on node %s:", t.kind, t.class.Name, t.record.Node)
	t.sayf("%s.", reason)
	if t.kind.BlocksAddresses() {
		t.sayf("The storage may see the node at further addresses. Run the node monitor, or state ALL of them with ha-sidecar's --fence-addresses.")
	}
	t.sayf("ha-sidecar does not use this fence for the %s of the class until they pass. Use the power fence instead.", t.seen.sort)
}

func (t *test) printPass(reason string) {
	t.sayf("PASSED: the %s fence of StorageClass %s stopped a writer on node %s:", t.kind, t.class.Name, t.record.Node)
	t.sayf("%s.", reason)
	t.sayf("")
	t.sayf("This test cannot prove:")
	t.sayf("  - that the fence works, or completes, while the node or its host is hung, cut off or dead")
	t.sayf("  - that it works on other nodes, or for other volumes than %s", t.seen.sort)
	t.sayf("  - that it works with other versions or settings of the driver and the storage; test again after a change")
	t.sayf("  - that no write got through in the second or so that this command took to notice the acknowledgement")
	t.sayf("")
	if t.declared != t.kind && t.installed.Lease == coverage.ClusterLease {
		t.sayf("Next, declare the fence: add `%s: %s` to cluster.fences in your values, and run helm upgrade.", t.class.Name, t.kind)
		t.sayf("Without Helm: kubectl annotate --overwrite storageclass %s %s=%s", t.class.Name, classfence.Annotation, t.kind)
	}
	t.sayf("After your last test, uncordon the node, and correct what `kubectl ha-sidecar status -A` reports.")
}
