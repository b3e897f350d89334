package confirmoff

import (
	"context"
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// preview lists the pods that the taint removes, with what the user may not expect of each.
func (c *confirmation) preview(ctx context.Context, taint v1.Taint) error {
	list, err := c.client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + c.node})
	if err != nil {
		return fmt.Errorf("listing the pods of node %s: %w", c.node, err)
	}
	// ha-sidecar moves a pod with a claim even if it tolerates the taint.
	pods := slices.DeleteFunc(list.Items, func(pod v1.Pod) bool {
		return len(kube.ClaimNames(&pod)) == 0 && slices.ContainsFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool {
			return t.TolerationSeconds == nil && t.ToleratesTaint(klog.FromContext(ctx), &taint, false)
		})
	})
	c.printf("Pods on node %s that will be deleted by force: %d\n", c.node, len(pods))
	objects := &liveObjects{ctx: ctx, client: c.client}
	for i := range pods {
		pod := &pods[i]
		c.printf("  %s\n", move.PodName(pod))
		if metav1.GetControllerOf(pod) == nil {
			c.printf("    ! has no controller, so nothing will recreate it\n")
		}
		if warning := checkOptOut(objects, pod); warning != "" {
			c.printf("    ! %s\n", warning)
		}
		for _, claim := range slices.Sorted(maps.Values(kube.ClaimNames(pod))) {
			c.printf("    %s\n", describeClaim(objects, pod, claim))
		}
	}
	return nil
}

// checkOptOut returns a warning, or "" if the pod is known not to have opted out.
func checkOptOut(objects *liveObjects, pod *v1.Pod) string {
	objects.err = nil
	switch reason := (move.Reader{Objects: objects}).CheckScope(pod, nil).Reason; {
	case reason == move.OptedOut, reason == move.ScopeInvalid:
		return "has opted out of failover, which Kubernetes ignores"
	case objects.err != nil:
		return fmt.Sprintf("could not be checked for an opt-out: %q", objects.err.Error())
	}
	return ""
}

func describeClaim(objects *liveObjects, pod *v1.Pod, name string) string {
	objects.err = nil
	reader := move.Reader{Objects: objects}
	claim := reader.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: name})
	switch risk := reader.DiskRiskOf(pod, claim, move.Mount{}); {
	case risk != move.NoDiskRisk:
		return "! claim " + name + " is a shared disk: if its pods start on different nodes, they destroy its filesystem"
	case objects.err != nil:
		return fmt.Sprintf("! claim %q could not be checked: %q", name, objects.err.Error())
	case reader.VolumeOf(claim) == nil:
		return fmt.Sprintf("! claim %q could not be checked: it is missing or not bound", name)
	}
	return "claim " + name
}
