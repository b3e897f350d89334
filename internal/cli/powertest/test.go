// Package powertest is the command ha-sidecar power test. It runs without the leader, and stores its results for it.
package powertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/powerproof"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	// pollInterval is how often the Node and its Lease are read.
	pollInterval = 500 * time.Millisecond
	// bootTimeout allows for a server's self-test.
	bootTimeout = 20 * time.Minute
	// controlPlaneRecovers is how long the API may be unavailable after the off. The machine may have had etcd's leader,
	// or the API server that this process was using.
	controlPlaneRecovers = time.Minute
)

// Test is ha-sidecar power test, which shows that a node's devices switch its own machine. Unless an agent names that
// machine, the test switches the drained node off and on.
type Test struct {
	// File is the path of the power file.
	File string
	Node string
	// Namespace is that of ha-sidecar cluster, and gets the result. If it is empty, nothing is stored.
	Namespace string
	// OwnNode is the node of this process, if it has one.
	OwnNode string
	Client  kubernetes.Interface
	// Out gets a line for each step.
	Out io.Writer
	// Reboot switches the machine off and on even if its agent names it.
	Reboot bool
	// DryRun only checks that the machine may be switched off once its node is drained.
	DryRun bool
}

// callAgent runs an agent without being the leader, as a test does.
var callAgent power.AgentFunc = power.RunAgent

// Run tries each method of the node, and stores the results. It switches a machine on again even if ctx ends.
func (t Test) Run(ctx context.Context) error {
	f, err := power.ReadFile(t.File)
	if err != nil {
		return err
	}
	if t.DryRun {
		return t.dryRun(ctx, f)
	}
	if err := t.finishInterrupted(ctx, f); err != nil {
		return err
	}

	node, err := nodestate.ReadNode(ctx, t.Client, t.Node)
	if err != nil {
		return err
	}
	methods, err := t.compareMethods(ctx, f, node.Node)
	if err != nil {
		return err
	}
	if len(methods) == 0 && f.HasBuiltIn(node.Node) {
		t.printf("Passed, and nothing was switched off. The leader makes the same comparison by itself")
		return nil
	}

	if err := t.checkNode(ctx, f, node.Node); err != nil {
		return err
	}
	leaseDuration, err := nodestate.ReadLeaseDuration(ctx, t.Client, t.Node)
	if err != nil {
		return err
	}

	if t.Namespace == "" {
		t.printf("The result is NOT stored, because the namespace of ha-sidecar cluster is not known (--namespace)")
	} else {
		t.printf("The result goes to %s", t.proofs())
	}

	for i, m := range methods {
		if i > 0 { // the last boot may have taken many minutes
			if _, err := t.compareMethod(ctx, f, node.Node, m); err != nil {
				return err
			}
		}
		if err := t.proveMethod(ctx, f, m, leaseDuration); err != nil {
			return err
		}
	}

	if t.Namespace != "" {
		t.printf("The leader reads the result within %v", powerproof.ReadInterval)
	}
	t.printf("Passed")
	return nil
}

// testFailure is an error that shows a method to be wrong. Any other error shows nothing.
type testFailure string

func (d testFailure) Error() string { return string(d) }

func isTestFailure(err error) bool { return errors.As(err, new(testFailure)) }

func readsOffWhileRunning(m power.Method, node string) error {
	return testFailure(powerproof.DescribeFalseOff(m, node))
}

// proveMethod switches the machine off and on with one method. It passes if the node stops renewing its Lease while the
// machine is off, and then comes back with a new boot ID.
func (t Test) proveMethod(ctx context.Context, f *power.File, m power.Method, leaseDuration time.Duration) error {
	t.printf("Waiting for node %s to renew its Lease", t.Node)
	before, renewed, err := t.watchLease(ctx, leaseDuration)
	if err != nil || !renewed {
		return cmp.Or(err, fmt.Errorf("node %s does not renew its Lease, so its stopping would prove nothing", t.Node))
	}
	rec := t.newRecorder(before.Node, m)
	answers := callAgent.Each(ctx, m, power.ActionStatus)
	if slices.ContainsFunc(answers, power.IsReadsOff) {
		return rec.refute(ctx, readsOffWhileRunning(m, t.Node))
	}
	if err := errors.Join(answers...); err != nil {
		return err
	}

	// The control plane may have changed during the wait, or with the last method.
	if err := t.checkNode(ctx, f, before.Node); err != nil {
		return err
	}

	// The machine is off for the calls off, status and on, the watch of the Lease, and a few requests.
	if err := rec.begin(ctx, 3*f.LongestTimeout(before.Node)+controlPlaneRecovers+leaseDuration+3*powerproof.RequestTimeout); err != nil {
		return fmt.Errorf("nothing is switched off: %w", err)
	}

	t.printf("Switching it off with %s", m)
	offErr := errors.Join(callAgent.Each(ctx, m, power.ActionOff)...)
	err = offErr
	if err == nil {
		err = callAgent.VerifyOff(ctx, m, nil)
		if err != nil {
			offErr = fmt.Errorf("%s reported success for off, but %w", m, err)
		}

		// A node that outlives the "off" shows a wrong entry even if "status" has no answer.
		if !errors.Is(err, power.ErrReadsOn) {
			err = errors.Join(offErr, t.proveSilence(ctx, m, leaseDuration))
		} else {
			err = offErr
		}
		rec.noteTestFailure(ctx, err)
	}

	t.printf("Switching it on")
	if onErr := errors.Join(callAgent.Each(context.WithoutCancel(ctx), m, power.ActionOn)...); onErr != nil {
		return rec.end(ctx, errors.Join(err, fmt.Errorf("the machine may still be off; start it yourself: %w", onErr)))
	}
	if offErr != nil {
		return rec.end(ctx, err) // the call may yet take effect, so the leader checks the machine again
	}
	rec.noteOn(ctx)

	// If the API server stopped with that call, only the boot ID shows that its machine was not this node's.
	if !isTestFailure(err) && ctx.Err() == nil {
		t.printf("Waiting up to %v minutes for a new boot", bootTimeout.Minutes())
		err = errors.Join(err, t.awaitBoot(ctx, m, before.Status.NodeInfo.BootID))
	} else {
		err = cmp.Or(err, ctx.Err())
	}
	return rec.end(ctx, err)
}

// proveSilence fails if the node renews its Lease although its machine is reported off. After a failed read, the whole
// watch begins again.
func (t Test) proveSilence(ctx context.Context, m power.Method, leaseDuration time.Duration) error {
	t.printf("The device reports off. Watching the Lease for %v", leaseDuration)
	lastStart := time.Now().Add(controlPlaneRecovers)
	_, renewed, err := t.watchLease(ctx, leaseDuration)
	for err != nil && time.Now().Before(lastStart) && runner.Sleep(ctx, clock.RealClock{}, pollInterval) {
		_, renewed, err = t.watchLease(ctx, leaseDuration)
	}

	if renewed {
		return testFailure(fmt.Sprintf("node %s still renews its Lease, so %s has switched off ANOTHER machine, or none: correct its entry, and check your other machines", t.Node, m))
	}
	return err
}

// watchLease waits until the node renews its Lease, or for the duration. Any failed read is an error, because
// the node could not have renewed then either.
func (t Test) watchLease(ctx context.Context, duration time.Duration) (first nodestate.NodeWithLease, renewed bool, err error) {
	first, err = nodestate.ReadNode(ctx, t.Client, t.Node)
	if err != nil {
		return first, false, err
	}

	end := time.Now().Add(duration)
	err = wait.PollUntilContextCancel(ctx, pollInterval, false, func(ctx context.Context) (bool, error) {
		node, err := nodestate.ReadNode(ctx, t.Client, t.Node)
		renewed = err == nil && !node.RenewTime.Equal(first.RenewTime)
		return renewed || time.Now().After(end), err
	})
	return first, renewed, err
}

// awaitBoot requires a new boot ID, because a machine that was only suspended resumes with its mounts.
func (t Test) awaitBoot(ctx context.Context, m power.Method, oldBoot string) error {
	var off nodestate.NodeWithLease
	var silentAt time.Time
	err := wait.PollUntilContextTimeout(ctx, pollInterval, bootTimeout, true, func(ctx context.Context) (bool, error) {
		node, err := nodestate.ReadNode(ctx, t.Client, t.Node)
		switch {
		case err != nil:
			return false, nil //nolint:nilerr // the API server may have been on this node
		case node.Status.NodeInfo.BootID != oldBoot:
			return true, nil
		case off.Node == nil, node.RenewTime.Equal(off.RenewTime):
			off = node
			silentAt = time.Now()
		case time.Since(silentAt) > nodestate.BootReportedWithin && !nodestate.Reported(node.Node).Unknown():
			return false, testFailure(fmt.Sprintf("node %s is back with the same boot ID, so %s only suspends or isolates the machine, or switches another: do not use it", t.Node, m))
		}
		return false, nil
	})

	if err != nil {
		return fmt.Errorf("waiting for node %s to boot: %w", t.Node, err)
	}
	return nil
}

func (t Test) printf(format string, args ...any) { _, _ = fmt.Fprintf(t.Out, format+"\n", args...) }
