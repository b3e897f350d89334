package model

import (
	"slices"
	"time"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// Two controllers of Kubernetes delete the pods of a node that is out of service. Both send all their requests at once
// through a rate limit, and both delete by name. So on a full node a deletion may hit a later pod of that name.

const (
	// The defaults of kube-controller-manager, for each controller.
	controllerQPS   = 20
	controllerBurst = 30
	gcPeriod        = 20 * time.Second
	// evictionAttempts is how often taint eviction tries, whatever the error: also if the pod is not found.
	evictionAttempts = 5
	// defaultToleration is what the API server gives a pod for a node that is not Ready or unreachable.
	defaultToleration = 5 * time.Minute
)

// limitedClient sends requests in their order, at the default rate.
type limitedClient struct {
	waiting []func()
	// spent is how much of the burst is used.
	spent int
}

func (c *limitedClient) send(request func()) { c.waiting = append(c.waiting, request) }

// step sends the requests of one second.
func (c *limitedClient) step() {
	for c.spent = max(0, c.spent-controllerQPS); c.spent < controllerBurst && len(c.waiting) > 0; c.spent++ {
		request := c.waiting[0]
		c.waiting = c.waiting[1:]
		request()
	}
}

func mustLeave(pod *v1.Pod, node *v1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(taint v1.Taint) bool {
		return taint.Effect == v1.TaintEffectNoExecute && !schedulinghelpers.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, &taint, true)
	})
}

// setStalled stops or resumes the removal of pods by kube-controller-manager.
func (w *world) setStalled(stalled bool) {
	if w.stalled && !stalled {
		w.logf("Kubernetes deletes pods again")
		w.resumedAt = time.Now()
	}
	w.stalled = stalled
}

func (w *world) deletePods() {
	if w.suspendsEvictions() {
		w.evictionsSuspendedAt = time.Now()
	}

	collects := w.isDue(gcPeriod) && len(w.collector.waiting) == 0
	for _, m := range w.machines {
		if node := w.nodes[m.name]; node != nil {
			w.evictForTaint(node)
			w.evictAfterToleration(node)
			if collects {
				w.collectGarbage(node)
			}
		}
	}
	w.evictor.step()
	w.collector.step()
}

// noteTaints makes each change of a node's NoExecute taints begin the evictions again.
func (w *world) noteTaints(old, node *v1.Node) {
	if old != nil && !slices.Equal(noExecuteTaints(old), noExecuteTaints(node)) {
		for _, pod := range w.podsOn(node.Name) {
			w.evicting.Delete(pod.UID)
		}
	}
}

func noExecuteTaints(node *v1.Node) (taints []string) {
	for _, taint := range node.Spec.Taints {
		if taint.Effect == v1.TaintEffectNoExecute {
			taints = append(taints, taint.ToString())
		}
	}
	return taints
}

// evictForTaint begins one eviction for each pod. Nothing cancels an eviction that has begun.
func (w *world) evictForTaint(node *v1.Node) {
	if w.stalled || !hasOutOfService(node) {
		return
	}
	for _, pod := range w.podsOn(node.Name) {
		if mustLeave(pod, node) && !w.evicting.Has(pod.UID) {
			w.evicting.Insert(pod.UID)
			w.attemptEviction(pod, 1)
		}
	}
}

// evictAfterToleration deletes the pods of a node that has not been Ready for as long as they tolerate by default. A
// toleration without tolerationSeconds cancels that, and the time begins again when it gets them back.
func (w *world) evictAfterToleration(node *v1.Node) {
	state := nodestate.Reported(node)
	if state.Ready() {
		w.removeTaints(node.Name, isConditionTaint)
		return
	}

	for _, pod := range w.pods {
		if pod.Spec.NodeName == node.Name && toleratesForEver(pod, state) {
			w.toleratedAt[pod.UID] = time.Now()
		}
	}

	if w.stalled || hasOutOfService(node) || time.Since(state.Since) < defaultToleration {
		return
	}
	// Kubernetes removes its NoExecute taints while no node is Ready, so the toleration begins again afterwards.
	if time.Since(w.evictionsSuspendedAt) < defaultToleration {
		return
	}
	for _, pod := range w.podsOn(node.Name) {
		if time.Since(w.toleratedAt[pod.UID]) >= defaultToleration && pod.DeletionTimestamp == nil && !kube.IsMirror(pod) {
			w.showConditionTaint(node.Name, state)
			w.noteEviction(pod, state)
			w.endByOthers(pod, func(pod *v1.Pod) { markDisrupted(pod); terminate(pod) })
		}
	}
}

// conditionTaint returns the taint for which Kubernetes evicts the pods of a node that is not Ready.
func conditionTaint(state nodestate.State) v1.Taint {
	taint := v1.Taint{Key: v1.TaintNodeNotReady, Effect: v1.TaintEffectNoExecute, TimeAdded: new(metav1.NewTime(state.Since))}
	if state.Unknown() {
		taint.Key = v1.TaintNodeUnreachable
	}
	return taint
}

func isConditionTaint(taint v1.Taint) bool {
	return taint.Effect == v1.TaintEffectNoExecute && (taint.Key == v1.TaintNodeNotReady || taint.Key == v1.TaintNodeUnreachable)
}

// showConditionTaint sets that taint only with the first eviction. Most pods of the model lack the default tolerations,
// so an earlier taint would tell ha-sidecar that they are evicted at once.
func (w *world) showConditionTaint(name string, state nodestate.State) {
	if !slices.ContainsFunc(w.nodes[name].Spec.Taints, isConditionTaint) {
		w.editNode(name, func(node *v1.Node) { node.Spec.Taints = append(node.Spec.Taints, conditionTaint(state)) })
	}
}

// toleratesForEver reports whether the first toleration for the taint of a node that is not Ready has no time limit.
func toleratesForEver(pod *v1.Pod, state nodestate.State) bool {
	taint := conditionTaint(state)
	i := slices.IndexFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool { return t.ToleratesTaint(logr.Discard(), &taint, true) })
	return i >= 0 && pod.Spec.Tolerations[i].TolerationSeconds == nil
}

// attemptEviction reads the pod by its name, patches the pod that it has read, and deletes by name.
func (w *world) attemptEviction(meant *v1.Pod, attempt int) {
	send := func(request func() bool, next func()) {
		w.evictor.send(func() {
			if request() {
				next()
			} else if attempt < evictionAttempts {
				w.attemptEviction(meant, attempt+1)
			}
		})
	}
	var read *v1.Pod
	get := func() bool { read = w.pods[meant.Name]; return read != nil }
	patch := func() bool { return w.patchByUID(read, markDisrupted) }
	remove := func() bool { return w.deleteByName(meant, terminate) }
	send(get, func() { send(patch, func() { send(remove, func() {}) }) })
}

func markDisrupted(pod *v1.Pod) {
	setCondition(pod, v1.PodCondition{Type: v1.DisruptionTarget, Status: v1.ConditionTrue, Reason: "DeletionByTaintManager", LastTransitionTime: metav1.Now()})
}

// collectGarbage marks the terminating pods of a node as failed, and deletes them by name and by force.
func (w *world) collectGarbage(node *v1.Node) {
	if w.stalled || !hasOutOfService(node) || nodestate.Reported(node).Ready() {
		return
	}
	for _, pod := range w.podsOn(node.Name) {
		remove := func() { w.deleteByName(pod, terminateAtOnce) }
		switch {
		case pod.DeletionTimestamp == nil:
		case kube.Finished(pod):
			w.collector.send(remove)
		default:
			w.collector.send(func() {
				if w.patchByUID(pod, func(pod *v1.Pod) { pod.Status.Phase = v1.PodFailed }) {
					w.collector.send(remove)
				}
			})
		}
	}
}

func (w *world) patchByUID(pod *v1.Pod, edit func(*v1.Pod)) (found bool) {
	if current := w.pods[pod.Name]; current == nil || current.UID != pod.UID {
		return false
	}
	w.editPod(pod.Name, edit)
	return true
}

func (w *world) deleteByName(meant *v1.Pod, deletion func(*v1.Pod)) (found bool) {
	if w.pods[meant.Name] == nil {
		return false
	}
	w.checkDeletionByName(meant)
	w.editPod(meant.Name, deletion)
	return true
}

// terminate deletes a pod gracefully.
func terminate(pod *v1.Pod) {
	if pod.DeletionTimestamp == nil {
		pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = new(metav1.NewTime(time.Now().Add(30*time.Second))), new(int64(30))
	}
}

// terminateAtOnce deletes a pod by force. Only finalizers keep it.
func terminateAtOnce(pod *v1.Pod) {
	if pod.DeletionTimestamp == nil {
		pod.DeletionTimestamp = new(metav1.Now())
	} else { // the API server takes back the grace
		pod.DeletionTimestamp = new(metav1.NewTime(pod.DeletionTimestamp.Add(-time.Duration(*pod.DeletionGracePeriodSeconds) * time.Second)))
	}
	pod.DeletionGracePeriodSeconds = new(int64(0))
}

func (w *world) forceDelete(name string) { w.editPod(name, terminateAtOnce) }
