package powercmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/exec"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	// bootTimeout is the test's own limit for a boot, and the time that the machine is off.
	bootTimeout = 25 * time.Minute
	// notReadyWithin is how long Kubernetes may take to notice a machine that is off, even if its controllers ran there.
	notReadyWithin = 2 * time.Minute
	// standbyTimeout is how long the successor of an evicted standby may take to become ready.
	standbyTimeout = 30 * time.Second
)

// errNotRebooted means that the end of a test was not seen, and that its node has never stopped.
var errNotRebooted = errors.New("it has not stopped")

// rebooter runs the test of one node in a pod of ha-sidecar.
type rebooter struct {
	statuscmd.Progress
	connection *statuscmd.Connection
	client     kubernetes.Interface
}

// check runs the test's own checks in a pod, so that no node is drained for a test that is then refused.
func (r rebooter) check(ctx context.Context, node string) error {
	installed, err := r.connection.Find(ctx, "")
	if err != nil {
		return err
	}
	command, err := testCommand(installed.Container, node, "--dry-run")
	if err != nil {
		return err
	}
	return r.connection.Exec(ctx, &installed.Pod, installed.Container.Name, command, strings.NewReader(""), io.Discard)
}

func testCommand(container v1.Container, node, flag string) ([]string, error) {
	i := slices.IndexFunc(container.Args, func(arg string) bool { return strings.HasPrefix(arg, "--power-config=") })
	if i < 0 {
		return nil, errors.New("the container has no argument --power-config=FILE")
	}
	return []string{"/ha-sidecar", "power", "test", node, "--reboot", flag, container.Args[i]}, nil
}

// reboot returns once the node works again after its test.
func (r rebooter) reboot(ctx context.Context, name string) error {
	before, err := r.client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading the node: %w", err)
	}
	unready, err := r.unreadyPods(ctx, name)
	if err != nil {
		return err
	}
	installed, err := r.awaitHost(ctx, name)
	if err != nil {
		return err
	}

	err = r.exec(ctx, installed, name)
	switch {
	case ctx.Err() != nil:
		return statuscmd.ErrInterrupted
	case errors.As(err, new(exec.ExitError)):
		return err
	case errors.Is(err, errDisconnected):
		r.Step("The connection has ended, perhaps with the node's API server. The test goes on in pod %s", installed.Pod.Name)
	case err != nil:
		return fmt.Errorf("starting the test in pod %s: %w", installed.Pod.Name, err)
	}

	if err := r.awaitBoot(ctx, before); err != nil {
		return err
	}

	// The next node may be switched off only once etcd and the storage have this one back.
	return r.Await(ctx, "the pods of node "+name+" to be ready", func() error { return r.checkPods(ctx, name, unready) })
}

// awaitHost returns a pod of ha-sidecar on another node. The drain may just have evicted the leader.
func (r rebooter) awaitHost(ctx context.Context, node string) (installed statuscmd.Installation, err error) {
	began := time.Now()
	err = r.Await(ctx, "a pod of ha-sidecar on another node", func() (err error) {
		if installed, err = r.connection.Find(ctx, ""); err != nil {
			return err
		}
		if installed.Pod.Name == "" {
			return errors.New("there is no leader")
		}

		replicas, err := r.client.CoreV1().Pods(installed.Namespace).List(ctx, metav1.ListOptions{LabelSelector: labels.Set(installed.Pod.Labels).String()})
		if err != nil {
			return err
		}

		leader := installed.Pod.Name
		installed.Pod, err = chooseHost(replicas.Items, leader, node)
		if err == nil && installed.Pod.Name == leader && time.Since(began) < standbyTimeout {
			return errors.New("only the leader is ready")
		}
		return err
	})
	return installed, err
}

// chooseHost prefers a standby. A leader exits if the API is unavailable for a while, as it may be when a machine of the
// control plane goes off. The test would end with it, and leave that machine off.
func chooseHost(replicas []v1.Pod, leader, node string) (v1.Pod, error) {
	replicas = slices.DeleteFunc(replicas, func(pod v1.Pod) bool {
		return pod.Spec.NodeName == node || pod.DeletionTimestamp != nil || !move.IsReady(&pod)
	})
	if len(replicas) == 0 {
		return v1.Pod{}, errors.New("none is ready")
	}
	return replicas[max(slices.IndexFunc(replicas, func(pod v1.Pod) bool { return pod.Name != leader }), 0)], nil
}

// errDisconnected means that the test has begun, and that its end was not seen.
var errDisconnected = errors.New("the connection has ended")

// exec shows the lines of the test. When ctx ends it asks the test to stop, and waits until the machine is on again.
func (r rebooter) exec(ctx context.Context, installed statuscmd.Installation, node string) error {
	command, err := testCommand(installed.Container, node, "--stdin")
	if err != nil {
		return err
	}

	in, keys := io.Pipe()
	defer func() { _ = keys.Close() }()
	defer context.AfterFunc(ctx, func() {
		r.Step("Interrupted. Waiting until the machine is on again")
		_, _ = keys.Write([]byte{text.CtrlC}) // it fails if the test has ended
	})()

	lines, out := io.Pipe()
	hasBegun := make(chan bool)
	go func() { hasBegun <- r.show(lines) }()

	err = r.connection.Exec(context.WithoutCancel(ctx), &installed.Pod, installed.Container.Name, command, in, out)
	_ = out.Close() // a pipe's Close does not fail
	if <-hasBegun && err != nil && !errors.As(err, new(exec.ExitError)) {
		return errDisconnected
	}
	return err
}

// show prints lines as steps, and reports whether there was one.
func (r rebooter) show(in io.Reader) (hasLines bool) {
	for lines := bufio.NewScanner(in); lines.Scan(); hasLines = true {
		r.Step("%s", lines.Text())
	}
	return hasLines
}

// awaitBoot waits until a node is Ready with a new boot ID. It gives up early on one that stays Ready with the old one,
// as it does if a wrong entry has switched off another machine.
func (r rebooter) awaitBoot(ctx context.Context, before *v1.Node) error {
	patient := r.Progress
	patient.Timeout = bootTimeout
	began, hasStopped := time.Now(), false

	return patient.Await(ctx, "node "+before.Name+" to boot", func() error {
		node, err := r.client.CoreV1().Nodes().Get(ctx, before.Name, metav1.GetOptions{})
		if err != nil {
			// An API server that has just started denies every request, which must not end the wait.
			return errors.New(err.Error())
		}

		isReady := nodestate.Reported(node).Ready()
		hasStopped = hasStopped || !isReady
		switch {
		case !isReady:
			return errors.New("it is not Ready")
		case node.Status.NodeInfo.BootID != before.Status.NodeInfo.BootID:
			return nil
		case !hasStopped && time.Since(began) > notReadyWithin:
			return statuscmd.Permanent(errNotRebooted)
		}
		return errors.New("it has not reported a new boot")
	})
}

// checkPods fails while a pod is not ready that was ready before the test.
func (r rebooter) checkPods(ctx context.Context, node string, unreadyBefore sets.Set[string]) error {
	unready, err := r.unreadyPods(ctx, node)
	if err != nil {
		return errors.New(err.Error()) // as in awaitBoot
	}

	if names := sets.List(unready.Difference(unreadyBefore)); len(names) > 0 {
		return fmt.Errorf("pod %s is not ready", names[0])
	}
	return nil
}

// unreadyPods looks at the static pods and the DaemonSets, which are all that a drained node has.
func (r rebooter) unreadyPods(ctx context.Context, node string) (sets.Set[string], error) {
	pods, err := r.client.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
	if err != nil {
		return nil, fmt.Errorf("listing the node's pods: %w", err)
	}

	names := sets.New[string]()
	for _, pod := range pods.Items {
		if !kube.Finished(&pod) && !move.IsReady(&pod) {
			names.Insert(move.PodName(&pod))
		}
	}
	return names, nil
}
