package dependency

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// replicas are the ready pods of one service, sorted by name.
type replicas []*v1.Pod

func (c *Checker) readyAmong(pods []*v1.Pod) replicas {
	ready := filter(pods, c.isReady)
	slices.SortFunc(ready, func(a, b *v1.Pod) int { return cmp.Compare(a.Name, b.Name) })
	return ready
}

func filter(pods []*v1.Pod, keep func(*v1.Pod) bool) (kept []*v1.Pod) {
	for _, pod := range pods {
		if keep(pod) {
			kept = append(kept, pod)
		}
	}
	return kept
}

// isReady reports whether a pod serves requests. It checks the node too, because the containers of a pod on a dead node
// still read as ready.
func (c *Checker) isReady(pod *v1.Pod) bool {
	node, err := c.nodes.Get(pod.Spec.NodeName)
	if err != nil || pod.DeletionTimestamp != nil || pod.Status.Phase != v1.PodRunning {
		return false
	}

	failed := len(node.Status.Conditions) > 0 && !nodestate.Reported(node).Ready()
	return !failed && !move.FailsProbes(pod)
}

func (r replicas) isSpread() bool {
	return slices.ContainsFunc(r, func(pod *v1.Pod) bool { return pod.Spec.NodeName != r[0].Spec.NodeName })
}

// onlyNode returns the node of all the pods, or "" if they are on several nodes or there are none.
func (r replicas) onlyNode() string {
	if len(r) == 0 || r.isSpread() {
		return ""
	}
	return r[0].Spec.NodeName
}

// workloadOf returns NAMESPACE/NAME of a pod's workload. The ReplicaSets of a Deployment count as one.
func workloadOf(pod *v1.Pod) string {
	name := pod.Name
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		name = strings.TrimSuffix(owner.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
	}
	return pod.Namespace + "/" + name
}

// whyLost explains why none of the pods would be replaced if their node died, or returns "". waiting are the webhooks
// that need that replacement, and so cannot admit it.
func (c *check) whyLost(r replicas, waiting ...*webhook) string {
	i := slices.IndexFunc(r, move.IsReplaceable)
	if i < 0 {
		return "ha-sidecar replaces only the pods of a ReplicaSet that have no lasting volume, no opt-out and no long toleration of an unreachable node"
	}

	if namespace, err := c.namespaces.Get(r[i].Namespace); err == nil {
		switch objection := move.CheckScopeToReplace(r[i], namespace, c.cfg.OptIn); {
		case objection.Reason == move.NotOptedIn:
			return "pod " + move.PodName(r[i]) + " has not opted in with ha-sidecar.io/failover=enabled, so ha-sidecar does not replace it"
		case objection.Reason != "":
			return "namespace " + namespace.Name + " has opted out, so ha-sidecar replaces none of its pods"
		}
	}

	if r[i].Spec.NodeSelector[v1.LabelHostname] != "" {
		return "its nodeSelector allows no other node"
	}

	return c.whyNotAdmitted(r[i], waiting...)
}

// whyNotAdmitted names a webhook that the successor of a pod must pass, and that would be down too, or returns "".
// Webhooks that need each other never come back.
func (c *check) whyNotAdmitted(pod *v1.Pod, waiting ...*webhook) string {
	for _, w := range c.webhooks {
		survives := len(w.ready) > 0 && w.ready.onlyNode() != pod.Spec.NodeName
		if survives || w.firstOf(c.podRequests(pod)) == "" {
			continue
		}
		if slices.Contains(waiting, w) || c.whyLost(w.ready, append(slices.Clip(waiting), w)...) != "" {
			return fmt.Sprintf("pod %s cannot be replaced without webhook %s", move.PodName(pod), w.name)
		}
	}
	return ""
}

// isFreedOnceOff reports whether the taint out-of-service gives a pod a successor that needs no attacher.
func (c *check) isFreedOnceOff(pod *v1.Pod) bool {
	isRecreated := move.IsOwnedBy(pod, "StatefulSet") || move.IsOwnedBy(pod, "ReplicaSet")
	stays := nodestate.ToleratesOutOfService(pod)
	pinned := pod.Spec.NodeSelector[v1.LabelHostname] != ""
	return isRecreated && !stays && !pinned && len(kube.ClaimNames(pod)) == 0 && c.whyNotAdmitted(pod) == ""
}

// consequence ends a message about pods on one node.
func consequence(whyLost string) string {
	if whyLost == "" {
		return "if that node died, moves would wait until ha-sidecar has replaced those pods"
	}
	return "if that node died, moves would be stuck, because " + whyLost
}

func (c *Checker) replicasOf(own *v1.Pod) replicas {
	pods, _ := c.pods.Pods(own.Namespace).List(labels.Everything()) // listers do not fail
	return c.readyAmong(filter(pods, func(pod *v1.Pod) bool { return workloadOf(pod) == workloadOf(own) }))
}

// HasReadyReplica reports whether another pod of this process's workload is ready.
func (c *Checker) HasReadyReplica() bool {
	own, err := c.pods.Pods(c.cfg.Namespace).Get(c.cfg.Pod)
	return err == nil && slices.ContainsFunc(c.replicasOf(own), func(pod *v1.Pod) bool { return pod.Name != own.Name })
}

// StandbyOutlives reports whether this process is on one of the failing nodes, and a ready replica is on a node that is not.
func (c *Checker) StandbyOutlives(failing []string) (node string, outlives bool) {
	own, err := c.pods.Pods(c.cfg.Namespace).Get(c.cfg.Pod)
	if err != nil || !slices.Contains(failing, own.Spec.NodeName) {
		return "", false
	}

	// A leader that resigned for a standby on another failing node would gain nothing.
	return own.Spec.NodeName, slices.ContainsFunc(c.replicasOf(own), func(pod *v1.Pod) bool { return !slices.Contains(failing, pod.Spec.NodeName) })
}

// checkOwnReplicas blocks the forecasts of a node's pods if all ready replicas of ha-sidecar run on that node. It adds
// no problem, because the status command reports OneReplica itself.
func (c *check) checkOwnReplicas() {
	own, err := c.pods.Pods(c.cfg.Namespace).Get(c.cfg.Pod)
	if err != nil {
		return
	}
	node := c.replicasOf(own).onlyNode()
	if node == "" {
		return
	}

	r := risk{node: node, concerns: everyPod, fault: oneReplica, blocks: true}
	then := "nothing would move until Kubernetes replaces ha-sidecar's pod, by default after 5 minutes"
	if !move.IsReplaceable(own) {
		then = "nothing would move, and Kubernetes may never replace ha-sidecar's pod"
	}

	r.message = "all ready replicas of ha-sidecar are on node " + node + "; if that node died, " + then
	c.result.risks = append(c.result.risks, r)
}
