package powerfence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

const (
	// detachTimeout is how long a machine stays off for its volumes to be detached. Without pods, a new boot
	// mounts none of them.
	detachTimeout = 2 * time.Minute
	// evictionTimeout, and evictionTimeoutPerPod for each pod, is how long Kubernetes has to delete the pods of a tainted
	// node. It deletes by name, so if we deleted a pod first, it could hit the successor (ADR 42).
	evictionTimeout, evictionTimeoutPerPod = 2 * time.Minute, 550 * time.Millisecond
)

// findTaintAfterOff returns the taint that has resulted from the "off", or nil.
func findTaintAfterOff(node *v1.Node) *v1.Taint {
	for _, taint := range node.Spec.Taints {
		if nodestate.IsFenceTaint(taint) || nodestate.IsAzuresTaint(node, taint) {
			return &taint
		}
	}
	return nil
}

// isEmptying reports whether pods or volumes are still leaving a node. A new boot could start a pod that is still
// bound to it, while the taint has that pod deleted by force.
func (c *Controller) isEmptying(node *v1.Node, p *progress) bool {
	// Without such a taint the pods may be waiting for this very node to come back.
	declaredOff := nodestate.Reported(node).OffTaint != "" || nodestate.HasFenceTaint(node)
	if declaredOff && c.cfg.Planner.Plan().Nodes[node.Name].HasPodsToMove {
		return true
	}

	if findTaintAfterOff(node) == nil {
		return false
	}

	// For at most detachTimeout, the machine also stays off while it has VolumeAttachments or pods with claims. The
	// Planner of a new leader needs that time to decide whether it moves a pod that tolerates the taint, which a new
	// boot would start again.
	detaching := c.hasVolumes(node.Name) && c.cfg.Clock.Since(p.taintedSince) < detachTimeout
	return detaching || len(c.listEvicted(node, p)) > 0
}

func hasClaim(pod *v1.Pod) bool { return len(kube.ClaimNames(pod)) > 0 }

// listEvicted returns the pods whose removal for the taint the machine waits for.
func (c *Controller) listEvicted(node *v1.Node, p *progress) (pods []*v1.Pod) {
	taint := findTaintAfterOff(node)
	if taint == nil {
		return nil
	}

	taintedAt := ptr.Deref(taint.TimeAdded, metav1.NewTime(p.taintedSince))
	for _, pod := range c.podsByNode(node.Name) {
		// Pods with a nodeName are created without end. They have never run, and a kubelet rejects them for the taint.
		neverRuns := pod.CreationTimestamp.After(taintedAt.Time) && !tolerates(pod, *taint)

		// A pod that we have failed to delete must not keep the machine off for ever, unless it has a claim. A new boot
		// could start that pod with its volume, and the deletion may yet succeed and start a successor beside it.
		harmless := p.deletionTried && !hasClaim(pod)
		if isEvicted(pod, *taint) && !neverRuns && !harmless {
			pods = append(pods, pod)
		}
	}
	return pods
}

// listRemaining names the pods that may keep the machine off.
func (c *Controller) listRemaining(node *v1.Node, p *progress) (names []string) {
	evicted := c.listEvicted(node, p)
	for _, pod := range c.podsByNode(node.Name) {
		if hasClaim(pod) || slices.Contains(evicted, pod) {
			names = append(names, "pod "+move.PodName(pod))
		}
	}
	slices.Sort(names)
	return names
}

// isEvicted reports whether Kubernetes has yet to remove a pod for the taint.
func isEvicted(pod *v1.Pod, taint v1.Taint) bool {
	if pod.DeletionTimestamp != nil {
		return !move.IsForced(pod)
	}
	return !tolerates(pod, taint)
}

func tolerates(pod *v1.Pod, taint v1.Taint) bool {
	return schedulinghelpers.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, &taint, true)
}

// isEvictionOverdue reports whether Kubernetes has given up removing a pod of a machine that is off.
func (c *Controller) isEvictionOverdue(node *v1.Node, p *progress) bool {
	if !nodestate.Reported(node).Unknown() || len(c.listEvicted(node, p)) == 0 {
		return false
	}

	timeout := evictionTimeout
	// The pods of all failed nodes share one queue in Kubernetes.
	for _, name := range c.cfg.Heartbeats.Overdue() {
		timeout += time.Duration(len(c.podsByNode(name))) * evictionTimeoutPerPod
	}

	return c.cfg.Clock.Since(p.taintedSince) >= timeout
}

// listTerminating returns the pods that our taint has made terminate, and that can be deleted by force at once. Kubernetes
// does that only once the Node is not Ready, and storage such as Longhorn takes the node's volumes over no sooner.
func (c *Controller) listTerminating(node *v1.Node, p *progress) []*v1.Pod {
	taint := findTaintAfterOff(node)
	_, paused := kube.Paused(node)
	if taint == nil || taint.TimeAdded == nil || paused || p.deletionTried {
		return nil
	}

	// Once the Node is not Ready, nothing is gained, and a further taint and the garbage collector each delete by name again.
	hasOtherTaint := slices.ContainsFunc(node.Spec.Taints, func(other v1.Taint) bool {
		return other.Effect == v1.TaintEffectNoExecute && !other.MatchTaint(taint)
	})
	if !reportsReady(node) || hasOtherTaint {
		return nil
	}

	// A deletion by name that is still queued could hit a successor. The wait for it goes by the number of the node's
	// pods, so none of them goes early (ADR 42).
	pods := c.listEvicted(node, p)
	isQueued := func(pod *v1.Pod) bool {
		isDone := pod.DeletionTimestamp != nil && move.WasEvictedSince(pod, taint.TimeAdded.Time)
		return move.MayShareName(pod) && !isDone
	}
	if slices.ContainsFunc(pods, isQueued) {
		return nil
	}

	// The pods with claims leave by their moves, which hold the node first.
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool {
		return pod.DeletionTimestamp == nil || tolerates(pod, *taint) || hasClaim(pod) || move.CheckOwnScope(pod).Reason != ""
	})
}

// deleteEvicted deletes the pods that Kubernetes has left on a machine that is off.
func (c *Controller) deleteEvicted(ctx context.Context, node *v1.Node, p *progress) error {
	err := c.deleteByForce(ctx, c.listEvicted(node, p), c.reportDeletion)
	p.deletionTried = true
	return err
}

// errPodDeletion begins an error that names a pod.
var errPodDeletion = errors.New("deleting pod")

// deleteByForce deletes pods of a machine that is off, and calls report for each. It has little time, because the Node was
// read only before it, and a user may start the machine.
func (c *Controller) deleteByForce(ctx context.Context, pods []*v1.Pod, report func(context.Context, *v1.Pod)) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var errs []error
	for _, pod := range pods {
		if !c.cfg.IsLeader() {
			return kube.ErrNotLeader
		}

		options := metav1.DeleteOptions{GracePeriodSeconds: new(int64(0)), Preconditions: metav1.NewUIDPreconditions(string(pod.UID))}
		err := c.cfg.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options)
		switch {
		case err == nil:
			report(ctx, pod)
		case !apierrors.IsNotFound(err) && !apierrors.IsConflict(err):
			errs = append(errs, fmt.Errorf("%w %s: %w", errPodDeletion, move.PodName(pod), err))
		}
	}
	return errors.Join(errs...)
}
