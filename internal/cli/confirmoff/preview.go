package confirmoff

import (
	"context"
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
	for i := range pods {
		pod := &pods[i]
		c.printf("  %s\n", move.PodName(pod))
		if metav1.GetControllerOf(pod) == nil {
			c.printf("    ! has no controller, so nothing will recreate it\n")
		}
		if c.hasOptedOut(ctx, pod) {
			c.printf("    ! has opted out of failover, which Kubernetes ignores\n")
		}
		for _, claim := range slices.Sorted(maps.Values(kube.ClaimNames(pod))) {
			c.printf("    %s\n", c.describeClaim(ctx, pod.Namespace, claim))
		}
	}
	return nil
}

// hasOptedOut goes by the objects that the user may read.
func (c *confirmation) hasOptedOut(ctx context.Context, pod *v1.Pod) bool {
	scopes := []move.Scope{move.ScopeOf("the pod", pod)}
	if namespace, err := c.client.CoreV1().Namespaces().Get(ctx, pod.Namespace, metav1.GetOptions{}); err == nil {
		scopes = append(scopes, move.ScopeOf("its Namespace", namespace))
	}
	if move.IsOwnedBy(pod, "StatefulSet") {
		if set, err := c.client.AppsV1().StatefulSets(pod.Namespace).Get(ctx, metav1.GetControllerOf(pod).Name, metav1.GetOptions{}); err == nil {
			scopes = append(scopes, move.ScopeOf("its StatefulSet", set))
		}
	}
	objection, _ := move.CheckScope(pod, scopes...)
	return objection != move.Objection{}
}

func (c *confirmation) describeClaim(ctx context.Context, namespace, name string) string {
	var pv *v1.PersistentVolume
	claim, err := c.client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if err == nil {
		pv, err = c.client.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	}
	switch {
	case err != nil:
		return fmt.Sprintf("! claim %q could not be checked: %q", name, err.Error())
	case kube.CSISource(pv) != nil && slices.Contains(pv.Spec.AccessModes, v1.ReadWriteMany) && move.NamesDiskFilesystem(pv):
		return "! claim " + name + " is a shared disk: if its pods start on different nodes, they destroy its filesystem"
	}
	return "claim " + name
}
