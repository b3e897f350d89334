package failover

import (
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// checkScope applies the opt-out and the opt-in. The pod, its claims and its StatefulSet override its
// namespace, and among them an opt-out wins.
func checkScope(c *clusterView, p *podView) move.Objection {
	pod := p.pod
	scopes := []move.Scope{move.ScopeOf("the pod", pod)}
	for _, u := range p.uses {
		if claim := c.Claims[u.claim]; claim != nil {
			scopes = append(scopes, move.ScopeOf("claim "+claim.Name, claim))
		}
	}
	if set := c.StatefulSets[statefulSetOf(pod)]; set != nil {
		scopes = append(scopes, move.ScopeOf("StatefulSet "+set.Name, set))
	}
	if objection, stated := move.CheckScope(pod, scopes...); stated {
		return objection
	}
	if p.isOwned() {
		return checkScope(c, p.owner)
	}
	if c.Namespaces[pod.Namespace] == nil {
		return objection(CodeNamespaceMissing, "there is no Namespace "+pod.Namespace+", which may opt out")
	}
	return checkDefaultScope(c, "pod "+move.PodName(pod), pod.Namespace)
}

// checkDefaultScope applies the namespace, and then the policy, to a subject that has no scope of its own.
func checkDefaultScope(c *clusterView, subject, namespace string) move.Objection {
	if ns := c.Namespaces[namespace]; ns != nil {
		if objection, stated := move.CheckScopeOf(subject, move.ScopeOf("the namespace", ns)); stated {
			return objection
		}
	}
	if c.Policy.Scope == ScopeOptIn {
		return objection(CodeNotOptedIn, subject+" has not opted in (--failover-scope=opt-in)")
	}
	return move.Objection{}
}

// statefulSetOf names the pod's StatefulSet. It is zero for other pods.
func statefulSetOf(pod *v1.Pod) types.NamespacedName {
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == "StatefulSet" {
		return types.NamespacedName{Namespace: pod.Namespace, Name: owner.Name}
	}
	return types.NamespacedName{}
}
