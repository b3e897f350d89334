// Package drain empties a node for a test, with kubectl's library, and gives it back whatever happens (ADR 74).
//
//	drain.go   has the order of the steps, and the evictions
//	check.go   refuses a drain that could lose data, work or a quorum
//	owners.go  waits for the workloads that a drain disturbs
//	census.go  finds a pod's workload, and counts its pods
//	cordon.go  sets and ends the cordon, also that of a test which was killed
package drain

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	kubectl "k8s.io/kubectl/pkg/drain"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/statuscmd"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

const retryInterval = 2 * time.Second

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

func (d Drainer) helper(ctx context.Context) *kubectl.Helper {
	return &kubectl.Helper{
		Ctx: ctx, Client: d.Client, Out: io.Discard, ErrOut: io.Discard, Timeout: d.Progress.Timeout,
		GracePeriodSeconds: -1, IgnoreAllDaemonSets: true, DeleteEmptyDirData: true, DisableEviction: d.DisableEviction,
		EvictErrorRetryDelay: retryInterval,
	}
}

// While drains a node, and calls work. It then uncordons the node, even if ctx has ended, unless it was cordoned before.
// After work has succeeded, it returns once the workloads that it has disturbed are whole again.
func (d Drainer) While(ctx context.Context, name string, work func() error) error {
	if err := d.awaitPeers(ctx, name); err != nil {
		return err
	}

	var disturbed []owner
	err := d.whileCordoned(ctx, name, func() error {
		// The pods are read again, since more may have arrived before the cordon.
		pods, err := d.Pods(ctx, name)
		if err != nil {
			return err
		}
		if disturbed, err = d.readOwners(ctx, pods); err != nil {
			return err
		}

		if err := d.evict(ctx, name, disturbed); err != nil {
			return err
		}
		return work()
	})
	if err != nil {
		return err
	}

	// A successor may fit only on this node, so this wait follows the uncordon.
	if err := d.awaitWhole(ctx, disturbed...); err != nil {
		return d.explainUnwhole(ctx, name, err)
	}
	return nil
}

// explainUnwhole words the error of a workload that lacks a pod after the work on a node.
func (d Drainer) explainUnwhole(ctx context.Context, name string, cause error) error {
	err := fmt.Errorf("the work on node %s has ended, but %w; drain no other node until then", name, cause)
	if node, _ := d.getNode(ctx, name); node != nil && node.Spec.Unschedulable { // the hint is optional
		return fmt.Errorf("%w; the node has a cordon that is not the test's, so if a pod can run only there, run kubectl uncordon %s", err, name)
	}
	return err
}

// evict takes the pods of all owners at once, because one's budget may wait for the pods of another, as Longhorn's does.
func (d Drainer) evict(ctx context.Context, node string, owners []owner) error {
	var rounds int
	for _, o := range owners {
		rounds = max(rounds, len(o.batches()))
	}
	if rounds == 0 {
		return nil
	}

	d.Progress.Step("Evicting the pods of node %s", node)
	errs := make([]error, len(owners))
	var group sync.WaitGroup
	for i, o := range owners {
		group.Go(func() { errs[i] = d.evictPodsOf(ctx, o, time.Duration(rounds)*d.Progress.Timeout) })
	}
	group.Wait()

	if ctx.Err() != nil {
		return statuscmd.ErrInterrupted
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("the drain of node %s has not ended, so try later: %w", node, err)
	}
	return nil
}

func (d Drainer) evictPodsOf(ctx context.Context, o owner, timeout time.Duration) error {
	helper := d.helper(ctx)
	helper.Timeout = timeout
	helper.OnPodDeletionOrEvictionFinished = func(pod *v1.Pod, _ bool, err error) {
		if err == nil {
			d.Progress.Step("Pod %s has left", move.PodName(pod))
		}
	}

	for i, pods := range o.batches() {
		if i > 0 {
			if err := d.awaitWhole(ctx, o); err != nil {
				return err
			}
		}
		if err := d.stopWriters(ctx, pods); err != nil {
			return err
		}
		if err := helper.DeleteOrEvictPods(pods); err != nil {
			return d.explainStay(ctx, pods, err)
		}
	}
	return nil
}

// explainStay names a pod that has not left, and the disruption budgets that keep it. kubectl's error has only a timeout.
func (d Drainer) explainStay(ctx context.Context, pods []v1.Pod, cause error) error {
	for _, old := range pods {
		pod, err := d.Client.CoreV1().Pods(old.Namespace).Get(ctx, old.Name, metav1.GetOptions{})
		if err != nil || pod.UID != old.UID {
			continue
		}

		if pod.DeletionTimestamp != nil {
			return fmt.Errorf("pod %s was evicted, and has not stopped", move.PodName(pod))
		}
		if budgets := d.findExhaustedBudgets(ctx, *pod); len(budgets) > 0 {
			return fmt.Errorf("pod %s is kept by PodDisruptionBudget %s", move.PodName(pod), text.Names(budgets))
		}
	}
	return cause
}

// MayWaitForBudget reports whether a disruption budget keeps one of the pods now. It may let go during a drain, as Longhorn's
// does.
func (d Drainer) MayWaitForBudget(ctx context.Context, pods []v1.Pod) bool {
	return !d.DisableEviction && len(d.findExhaustedBudgets(ctx, pods...)) > 0
}

func (d Drainer) findExhaustedBudgets(ctx context.Context, pods ...v1.Pod) (names []string) {
	budgets, err := d.Client.PolicyV1().PodDisruptionBudgets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil // the eviction itself asks the budgets
	}

	for _, budget := range budgets.Items {
		selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
		if err != nil || budget.Status.DisruptionsAllowed > 0 {
			continue
		}
		if slices.ContainsFunc(pods, func(pod v1.Pod) bool {
			return pod.Namespace == budget.Namespace && selector.Matches(labels.Set(pod.Labels))
		}) {
			names = append(names, budget.Name)
		}
	}
	return names
}

// Describe says which pods the drain of a node evicts. It names them all, because any one may be the one that matters.
func Describe(node string, pods []v1.Pod) string {
	if len(pods) == 0 {
		return "Node " + node + " has no pod to evict."
	}

	var names []string
	for _, pod := range pods {
		names = append(names, move.PodName(&pod))
	}
	slices.Sort(names)
	return fmt.Sprintf("These pods of node %s restart, and lose their emptyDir and scratch volumes: %s.", node, strings.Join(names, ", "))
}
