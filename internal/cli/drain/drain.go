// Package drain empties a node for a test, with kubectl's library, and gives it back whatever happens.
package drain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	kubectl "k8s.io/kubectl/pkg/drain"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// budgetTimeout lets an operator move its primary off a cordoned node, after which its budget allows the eviction.
	budgetTimeout = time.Minute
	// uncordonTimeout outlasts the boot of a machine that has the user's API server.
	uncordonTimeout = 10 * time.Minute
	retryInterval   = 2 * time.Second
)

// ErrBudget is wrapped by the error of a drain that a disruption budget refuses.
var ErrBudget = errors.New("its disruption budget does not allow an eviction")

// Drainer drains nodes as kubectl drain --ignore-daemonsets --delete-emptydir-data does.
type Drainer struct {
	Client   kubernetes.Interface
	Progress statuscmd.Progress
	// DisableEviction deletes pods gracefully without asking their disruption budgets, as kubectl's flag does.
	DisableEviction bool
}

// UntilSignal returns a context that ends with each signal that would otherwise end the process, and so leave a node
// cordoned. The caller's context ends with Ctrl-C already.
func UntilSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Ignore(syscall.SIGPIPE)
	return signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGHUP)
}

// Advise adds the way out to the error of a command whose drain a disruption budget has refused.
func Advise(cmd *cobra.Command, err error) error {
	if !errors.Is(err, ErrBudget) {
		return err
	}
	return statuscmd.WithNext(err, status.Next{
		Why:     "Move that pod yourself, and repeat the command. Or, if the pod may restart now, drain the node in spite of its budget.",
		Command: statuscmd.Again(cmd, "--disable-eviction"),
	})
}

func (d Drainer) helper(ctx context.Context) *kubectl.Helper {
	return &kubectl.Helper{
		Ctx: ctx, Client: d.Client, Out: io.Discard, ErrOut: io.Discard, Timeout: d.Progress.Timeout,
		GracePeriodSeconds: -1, IgnoreAllDaemonSets: true, DeleteEmptyDirData: true, DisableEviction: d.DisableEviction,
		EvictErrorRetryDelay: retryInterval,
	}
}

// Pods returns the pods that a drain would evict. It fails if a pod has no controller that would recreate it.
func (d Drainer) Pods(ctx context.Context, node string) ([]v1.Pod, error) {
	list, errs := d.helper(ctx).GetPodsForDeletion(node)
	if len(errs) > 0 {
		return nil, fmt.Errorf("node %s cannot be drained, so drain it yourself first: %w", node, errors.Join(errs...))
	}
	return list.Pods(), nil
}

// Check fails if the drain would be refused now. It changes nothing.
func (d Drainer) Check(ctx context.Context, node string) error {
	pods, err := d.Pods(ctx, node)
	if err != nil || d.DisableEviction {
		return err
	}

	dryRun := d.helper(ctx)
	dryRun.DryRunStrategy = cmdutil.DryRunServer
	for _, pod := range pods {
		err := dryRun.EvictPod(pod, policyv1.SchemeGroupVersion)
		if apierrors.IsTooManyRequests(err) {
			err = ErrBudget
		}
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("pod %s cannot leave node %s: %w", move.PodName(&pod), node, err)
		}
	}
	return nil
}

// Describe says in a sentence what the drain of a node does to its pods.
func Describe(node string, pods []v1.Pod) string {
	var stateful []string
	for _, pod := range pods {
		if len(kube.ClaimNames(&pod)) > 0 {
			stateful = append(stateful, move.PodName(&pod))
		}
	}

	sentence := fmt.Sprintf("Node %s has %s to evict. Such a pod restarts, and loses its emptyDir.", node, statuscmd.Count(len(pods), "pod"))
	if len(stateful) > 0 {
		sentence += " These have claims: " + text.Names(stateful) + "."
	}
	return sentence
}

// While drains a node, and calls work. It then uncordons the node, even if ctx has ended, unless it was cordoned before.
func (d Drainer) While(ctx context.Context, name string, work func() error) (err error) {
	node, err := d.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("reading node %s: %w", name, err)
	}

	if !node.Spec.Unschedulable {
		d.Progress.Step("Cordoning node %s; if this command is killed, run kubectl uncordon %[1]s", name)

		// A request that fails may have taken effect, and one that is canceled could land after the uncordon.
		lasting := context.WithoutCancel(ctx)
		defer func() { err = errors.Join(err, d.uncordon(lasting, name)) }()
		if err := kubectl.RunCordonOrUncordon(d.helper(lasting), node, true); err != nil {
			return fmt.Errorf("cordoning node %s: %w", name, err)
		}
	}

	if err := d.evict(ctx, name); err != nil {
		return err
	}
	return work()
}

func (d Drainer) evict(ctx context.Context, node string) error {
	// No pod is disturbed for a drain that cannot end.
	patient := d.Progress
	patient.Timeout = min(patient.Timeout, budgetTimeout)
	err := patient.Await(ctx, "node "+node+" to allow its drain", func() error {
		err := d.Check(ctx, node)
		if err != nil && !errors.Is(err, ErrBudget) {
			return statuscmd.Permanent(err)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("the drain is refused, and no pod was evicted: %w", err)
	}

	pods, err := d.Pods(ctx, node)
	if err != nil || len(pods) == 0 {
		return err
	}

	d.Progress.Step("Evicting %s from node %s", statuscmd.Count(len(pods), "pod"), node)
	helper := d.helper(ctx)
	helper.OnPodDeletionOrEvictionFinished = func(pod *v1.Pod, _ bool, err error) {
		if err == nil {
			d.Progress.Step("Pod %s has left", move.PodName(pod))
		}
	}
	err = helper.DeleteOrEvictPods(pods)
	switch {
	case ctx.Err() != nil:
		return statuscmd.ErrInterrupted
	case err != nil:
		return errors.Join(fmt.Errorf("draining node %s: %w", node, err), d.Check(ctx, node))
	}
	return nil
}

func (d Drainer) uncordon(ctx context.Context, name string) error {
	d.Progress.Step("Uncordoning node %s", name)

	var last error
	_ = wait.PollUntilContextTimeout(ctx, retryInterval, uncordonTimeout, true, func(ctx context.Context) (bool, error) { // last has the cause
		node, err := d.Client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			err = kubectl.RunCordonOrUncordon(d.helper(ctx), node, false)
		}
		last = err
		return err == nil || apierrors.IsNotFound(err) || apierrors.IsForbidden(err), nil
	})
	if last != nil && !apierrors.IsNotFound(last) {
		return fmt.Errorf("node %s is still cordoned, so run kubectl uncordon %[1]s: %w", name, last)
	}
	return nil
}
