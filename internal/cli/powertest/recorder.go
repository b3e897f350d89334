package powertest

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
)

// resultRecorder keeps the stored result of one test current, so that its process may die at any moment.
type resultRecorder struct {
	proofs kube.ConfigMap
	key    string
	result powerproof.Result
	// offUntil is the time that begin has stored. A stored result with another time belongs to another test.
	offUntil metav1.Time
}

func (t Test) proofs() kube.ConfigMap { return powerproof.ConfigMapIn(t.Client, t.Namespace) }

func (t Test) newRecorder(node *v1.Node, m power.Method) *resultRecorder {
	r := &resultRecorder{
		proofs: t.proofs(), key: powerproof.KeyOf(node.Name, m),
		result: powerproof.Result{Node: node.Name, Time: metav1.Now(), Machine: powerproof.MachineOf(node), Pattern: m.Pattern(), BootID: node.Status.NodeInfo.BootID},
	}
	if m.IsBuiltIn() {
		r.result.Account = m[0].Account()
	}
	return r
}

// finishInterrupted ends the tests whose processes have died. The leader does that too, but there may be none.
func (t Test) finishInterrupted(ctx context.Context, f *power.File) error {
	if t.Namespace == "" {
		return nil
	}

	data, err := t.proofs().Data(ctx)
	for key, r := range powerproof.Parse(data) {
		if !r.IsInterrupted(time.Now()) {
			continue
		}

		done, err := powerproof.Finisher{Client: t.Client, Namespace: t.Namespace, File: f, Call: callAgent}.Finish(ctx, key, r)
		if err != nil {
			return fmt.Errorf("ending the interrupted test of node %s (key %s of %s): %w", r.Node, key, t.proofs(), err)
		}
		t.printf("The test of node %s was interrupted. %s", r.Node, done)
	}
	return err
}

// begin records that a machine may be off for offFor. An earlier pass of the method ends here.
func (r *resultRecorder) begin(ctx context.Context, offFor time.Duration) error {
	r.result.OffUntil = metav1.NewTime(time.Now().Add(offFor))
	r.offUntil = r.result.OffUntil

	return r.write(ctx, func(data map[string]string) error {
		for key, earlier := range powerproof.Parse(data) {
			switch {
			case earlier.IsUnfinished():
				// Two nodes whose entries are swapped would both pass if they were tested at once.
				return fmt.Errorf("the test of node %s has not ended; test one node at a time, or try again after %s", earlier.Node, earlier.OffUntil.UTC().Format(time.RFC3339))
			case key == r.key && earlier.Outcome == powerproof.Failed:
				// The failure stays until this test has passed. Otherwise an interrupted test would make the entry usable again.
				r.result.Outcome = powerproof.Failed
				r.result.Reason = earlier.Reason
			}
		}
		return nil
	})
}

// refute stores a failure that needed no "off". The machine may be off for an interrupted test, whose record stays.
func (r *resultRecorder) refute(ctx context.Context, wrong error) error {
	r.result.Outcome = powerproof.Failed
	r.result.Reason = wrong.Error()
	return errors.Join(wrong, r.write(ctx, nil))
}

// noteTestFailure stores a failure at once. end repeats a write that fails.
func (r *resultRecorder) noteTestFailure(ctx context.Context, err error) {
	if wrong, ok := errors.AsType[testFailure](err); ok {
		r.result.Outcome = powerproof.Failed
		r.result.Reason = wrong.Error()
		_ = r.write(ctx, nil)
	}
}

// noteOn stores that no machine is off any more. end repeats a write that fails.
func (r *resultRecorder) noteOn(ctx context.Context) {
	r.result.OffUntil = metav1.Time{}
	_ = r.write(ctx, nil)
}

// end stores what the test has shown, and returns its error.
func (r *resultRecorder) end(ctx context.Context, testErr error) error {
	if wrong, ok := errors.AsType[testFailure](testErr); ok {
		r.result.Outcome = powerproof.Failed
		r.result.Reason = wrong.Error()
	} else if testErr == nil {
		r.result.Outcome = powerproof.Passed
		r.result.Reason = ""
	}

	always := func(error) bool { return true }
	if err := retry.OnError(wait.Backoff{Duration: time.Second, Factor: 2, Steps: 6}, always, func() error { return r.write(ctx, nil) }); err != nil {
		return errors.Join(testErr, fmt.Errorf("the result is not stored, so repeat the test: %w", err))
	}
	return testErr
}

// write stores the result even after an interrupt, unless check fails. check may be nil.
func (r *resultRecorder) write(ctx context.Context, check func(data map[string]string) error) error {
	if r.proofs.Namespace == "" {
		return nil
	}

	return r.proofs.Update(context.WithoutCancel(ctx), func(data map[string]string) error {
		if check != nil {
			if err := check(data); err != nil {
				return err
			}
		}

		next := r.result

		// Another test may still have the machine off. Without its deadline, no leader would switch that on again.
		if stored := powerproof.Parse(data)[r.key]; stored.IsUnfinished() && stored.OffUntil.Unix() != r.offUntil.Unix() {
			next.OffUntil = stored.OffUntil
			next.BootID = stored.BootID
		}
		data[r.key] = next.Encode()
		return nil
	})
}
