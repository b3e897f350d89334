package fencetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/drain"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/leftovers"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// unmountTimeout is how long a node that was just drained may take to report that its volumes are unmounted.
const unmountTimeout = time.Minute

// run is one run of the command.
type run struct {
	options
	connection *statuscmd.Connection
	confirm    func(context.Context) error
	client     kubernetes.Interface
	dynamic    dynamic.Interface
	// next is printed after a run that has passed.
	next status.Next
}

// start returns the exit code, and the error that remains to be printed. class is empty for all that need a test.
func (r *run) start(ctx context.Context, class string) (int, error) {
	client, config, err := r.connection.Open(ctx)
	if err != nil {
		return scratch.ExitError, err
	}
	r.client = client
	if r.dynamic, err = dynamic.NewForConfig(config); err != nil {
		return scratch.ExitError, fmt.Errorf("creating a client from the kubeconfig: %w", err)
	}
	r.next = status.Next{Why: "See what is left to do.", Command: statuscmd.AskAgain}

	if r.onlyCleanup {
		return r.cleanUp(ctx, class)
	}

	classes := []string{class}
	if class == "" {
		if classes, err = r.findClasses(ctx); err != nil {
			return scratch.ExitError, err
		}
	}
	if len(classes) == 0 {
		r.Say("No StorageClass needs a test. To test one again, or one whose driver ha-sidecar does not know, name it.")
		return 0, nil
	}

	// A class that cannot be tested does not keep the others from it.
	tests, refusal := r.prepareAll(ctx, classes)
	if len(tests) == 0 {
		return scratch.ExitError, refusal
	}
	if err := r.drainer().UncordonAbandoned(ctx); err != nil {
		return scratch.ExitError, err
	}

	code, err := r.testOnOneNode(ctx, tests)
	err = errors.Join(refusal, err)
	if err != nil {
		return cmp.Or(code, scratch.ExitError), err
	}
	return code, nil
}

func (r *run) drainer() drain.Drainer {
	return drain.Drainer{Client: r.client, Progress: r.Progress, DisableEviction: r.disableEviction}
}

// cleanUp also uncordons a node whose cleanup is unfinished, since the test's taint keeps pods off that node.
func (r *run) cleanUp(ctx context.Context, class string) (int, error) {
	t, err := r.newTest(ctx, class)
	if !errors.Is(err, leftovers.ErrRunning) && ctx.Err() == nil {
		err = errors.Join(err, r.drainer().UncordonAbandoned(ctx))
	}
	if err != nil {
		return scratch.ExitError, err
	}

	r.Say("No node is cordoned for a test, and nothing is left of one in namespace %s.", t.installed.Namespace)
	return 0, nil
}

// findClasses asks the leaders which classes need a test. Those that are in use come first.
func (r *run) findClasses(ctx context.Context) ([]string, error) {
	s, err := r.connection.Status(ctx)
	if err != nil {
		return nil, err
	}

	var inUse, unused []string
	for _, in := range s.Instances {
		if in.SurveyedAt.IsZero() && !in.LeftToCluster {
			return nil, fmt.Errorf("the leader for %s has not reported its StorageClasses; try again in a few seconds, or name a class", in.Name)
		}
		for _, c := range in.Classes {
			if c.NeedsTest() && c.InUse {
				inUse = append(inUse, c.Name)
			} else if c.NeedsTest() {
				unused = append(unused, c.Name)
			}
		}
	}
	return append(inUse, unused...), nil
}

// newTest reads a class, if one is named, finds the ha-sidecar that reads its results, and cleans up after a test that was
// killed there.
func (r *run) newTest(ctx context.Context, class string) (t *test, err error) {
	t = &test{options: r.options, connection: r.connection, client: r.client, dynamic: r.dynamic}

	var sidecarLease string
	if class != "" {
		if t.class, err = t.client.StorageV1().StorageClasses().Get(ctx, class, metav1.GetOptions{}); err != nil {
			return nil, fmt.Errorf("reading the StorageClass: %w", err)
		}
		driver := classfence.DriverOf(t.class)
		if strings.Contains(driver, "/") {
			return nil, fmt.Errorf("provisioner %s is not a CSI driver, and so has no fence", driver)
		}
		sidecarLease = statuscmd.SidecarLease(driver)
	}

	if t.installed, err = r.connection.Find(ctx, sidecarLease); err != nil {
		return nil, err
	}
	return t, t.cleanUpEarlier(ctx)
}

// prepareAll returns the tests that can run, and why the others cannot.
func (r *run) prepareAll(ctx context.Context, classes []string) (tests []*test, refusal error) {
	for _, class := range classes {
		t, err := r.newTest(ctx, class)
		if err != nil {
			return nil, err
		}

		if err := t.prepare(ctx); err != nil {
			refusal = errors.Join(refusal, fmt.Errorf("StorageClass %s is not tested: %w", class, err))
			continue
		}
		r.node = t.node // an earlier failure may have chosen it
		tests = append(tests, t)
	}
	return tests, refusal
}

// testOnOneNode asks, runs the tests, and returns their gravest exit code.
func (r *run) testOnOneNode(ctx context.Context, tests []*test) (code int, _ error) {
	node, err := r.chooseNode(ctx, tests)
	if err != nil {
		return scratch.ExitError, err
	}

	tests, refusal := keepPassing(tests, func(t *test) error { return t.rehearseNetworkFence(ctx, node) })
	if len(tests) == 0 {
		return scratch.ExitError, refusal
	}
	if err := r.ask(ctx, tests, node); err != nil {
		return scratch.ExitError, errors.Join(refusal, err)
	}
	tests, denial := keepPassing(tests, func(t *test) error { return t.probeAlone(ctx) })

	playAll := func(drained bool) error {
		for _, t := range tests {
			if t.needsDrain() != drained {
				continue
			}

			last, err := t.play(ctx, node.Name, cmp.Or(r.connection.Namespace(), t.installed.Namespace))
			code = graver(code, last)
			if err := errors.Join(err, r.declare(ctx, t)); err != nil {
				return err // the node may need a reboot now
			}
		}
		return nil
	}
	err = playAll(false)
	if err == nil && slices.ContainsFunc(tests, (*test).needsDrain) {
		err = r.drainer().While(ctx, node.Name, func() error { return playAll(true) })
	}

	if slices.ContainsFunc(tests, func(t *test) bool { return t.isPassStored }) {
		r.printLimits()
	}
	return code, errors.Join(refusal, denial, err)
}

// needsDrain is true if the fence cuts the node off from all its volumes. A detach takes only the scratch volume.
func (t *test) needsDrain() bool { return t.kind.BlocksAddresses() }

// keepPassing returns the tests that pass a check, and why the others cannot run.
func keepPassing(tests []*test, check func(*test) error) (kept []*test, refusal error) {
	for _, t := range tests {
		if err := check(t); err != nil {
			refusal = errors.Join(refusal, fmt.Errorf("StorageClass %s is not tested: %w", t.class.Name, err))
		} else {
			kept = append(kept, t)
		}
	}
	return kept, refusal
}

// graver keeps the first code that is no pass, unless the later one is a failure.
func graver(code, later int) int {
	if code == 0 || later == scratch.ExitFailed {
		return later
	}
	return code
}

// ask says what the tests do to a node, and fails unless the user agrees.
func (r *run) ask(ctx context.Context, tests []*test, node *v1.Node) error {
	drains := slices.ContainsFunc(tests, (*test).needsDrain)
	pods, err := r.drainer().Pods(ctx, node.Name)
	switch {
	case err != nil && drains:
		return err
	case err == nil && len(pods) == 0 && node.Spec.Unschedulable:
		return nil // A user who has drained the node has agreed already.
	}

	for _, t := range tests {
		r.Say("StorageClass %s: the %s fence will be tested with a scratch volume.", t.class.Name, t.kind)
	}
	if tests[0].installed.Lease == coverage.ClusterLease {
		r.Say("A pass declares the fence of a driver that ha-sidecar knows. In the mode enforce, its pods can then be moved.")
	}

	if drains {
		r.Say("The test drains node %s, which takes a few minutes. If the storage lets writes hang, that node needs a reboot afterwards.", node.Name)
		r.Say("%s", drain.Describe(node.Name, pods))
	} else {
		r.Say("No pod restarts, but node %s gets no new pods for a few minutes. If the storage lets writes hang, that node needs a drain and a reboot afterwards.", node.Name)
	}
	return r.confirm(ctx)
}

// play tests the class on a node, which has been drained if the fence needs that.
func (t *test) play(ctx context.Context, name, namespace string) (int, error) {
	var node *v1.Node
	patient := t.Progress
	patient.Timeout = min(patient.Timeout, unmountTimeout)
	err := patient.Await(ctx, "node "+name+" to be free for the test", func() (err error) {
		if node, err = t.getNode(ctx, name); err != nil {
			return err
		}
		if t.needsDrain() {
			return t.checkDrained(ctx, node)
		}
		return scratch.CheckNotFenced(node)
	})
	if err != nil {
		return scratch.ExitError, err
	}

	return t.testSorts(ctx, func(s shape) (int, error) { return t.playRound(ctx, namespace, node, s) })
}

// playRound tests one scratch volume, from its creation to its deletion.
func (t *test) playRound(ctx context.Context, namespace string, node *v1.Node, s shape) (int, error) {
	t.shape = s
	t.seen = evidence{}
	err := t.createRecord(context.WithoutCancel(ctx), namespace)
	if err != nil {
		return scratch.ExitError, err
	}
	stopHeartbeat := t.startHeartbeat(ctx)
	defer stopHeartbeat()

	err = t.gather(ctx, node)
	if ctx.Err() != nil {
		t.Step("Interrupted. If you interrupt the cleanup too, finish it with fence test --cleanup")
		err = statuscmd.ErrInterrupted
	}
	return t.conclude(context.WithoutCancel(ctx), err)
}
