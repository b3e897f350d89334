package move

import (
	"cmp"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Values of volume.ScopeKey.
const (
	scopeEnabled  = "enabled"
	scopeDisabled = "disabled"
)

// IsScope reports whether volume.ScopeKey can have a value.
func IsScope(value string) bool { return value == scopeEnabled || value == scopeDisabled }

// Covers reports whether a pod has a watched volume, is not tied to its node by its controller, and has not opted out. It
// is the one answer for the plans, status and init. owner is as in CheckScope.
func (r Reader) Covers(pod, owner *v1.Pod, isWatched func(*v1.PersistentVolume) bool) bool {
	if tied := CheckOwner(pod).Reason; tied == DaemonSet || tied == Mirror {
		return false
	}
	return slices.ContainsFunc(r.VolumesOf(pod), isWatched) && !IsChosen(r.CheckScope(pod, owner).Reason)
}

// CheckScope applies the opt-out and the opt-in. The pod, its claims and its StatefulSet override its namespace, and
// among them an opt-out wins. owner is the pod with which it is fenced as one, or nil.
func (r Reader) CheckScope(pod, owner *v1.Pod) Finding {
	subject := "pod " + PodName(pod)
	scopes := []scope{scopeOf("the pod", pod)}
	for _, claim := range r.ClaimsOf(pod) {
		scopes = append(scopes, scopeOf("claim "+claim.Name, claim))
	}

	if name := StatefulSetOf(pod); name.Name != "" {
		if set := r.StatefulSet(name); set != nil {
			scopes = append(scopes, scopeOf("StatefulSet "+set.Name, set))
		}
	}

	if objection, stated := checkScopes(subject, scopes...); stated {
		return objection.Naming(pod)
	}

	if owner != nil {
		return r.CheckScope(owner, nil)
	}

	// Without its Namespace it is not known whether the pod has opted out.
	if r.Namespace(pod.Namespace) == nil {
		return Finding{Reason: ObjectMissing, Detail: "there is no Namespace " + pod.Namespace + ", which may opt out", Remedy: "if this lasts, check that ha-sidecar may watch namespaces"}.Naming(pod)
	}
	return r.checkDefaultScope(subject, pod.Namespace).Naming(pod)
}

// CheckVolumeScope is CheckScope for a volume that has a claimRef, and no pod.
func (r Reader) CheckVolumeScope(pv *v1.PersistentVolume) Finding {
	subject := "PersistentVolume " + pv.Name
	ref := pv.Spec.ClaimRef
	if claim := r.Claim(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}); claim != nil {
		if objection, stated := checkScopes(subject, scopeOf("claim "+ref.Namespace+"/"+ref.Name, claim)); stated {
			return objection.NamingNamespace(ref.Namespace)
		}
	}

	return r.checkDefaultScope(subject, ref.Namespace)
}

// checkDefaultScope applies the namespace's setting, and then --failover-scope, to an object that has no setting of its own.
func (r Reader) checkDefaultScope(subject, namespace string) Finding {
	if ns := r.Namespace(namespace); ns != nil {
		if objection, stated := checkScopes(subject, scopeOf("the namespace", ns)); stated {
			return objection
		}
	}

	if r.OptIn {
		return Finding{Reason: NotOptedIn, Detail: subject + " has not opted in (--failover-scope=opt-in)"}
	}
	return Finding{}
}

// CheckOwnScope objects to a pod that has itself opted out. It ignores the namespace and the claims.
func CheckOwnScope(pod *v1.Pod) Finding {
	objection, _ := checkScopes("pod "+PodName(pod), scopeOf("the pod", pod))
	return objection.Naming(pod)
}

// CheckScopeToReplace is CheckScope for a pod without data. Replacing it only helps other pods, so an opt-out of its
// namespace holds even if the pod has opted in.
func CheckScopeToReplace(pod *v1.Pod, namespace *v1.Namespace, optIn bool) Finding {
	objection, stated := checkScopes("pod "+PodName(pod), scopeOf("the pod", pod), scopeOf("the namespace", namespace))
	if !stated && optIn {
		return Finding{Reason: NotOptedIn}
	}
	return objection.Naming(pod)
}

// scope is the value of volume.ScopeKey on an object, which it names for people.
type scope struct{ object, value string }

// scopeOf reads the annotation of an object, or else its label.
func scopeOf(name string, obj metav1.Object) scope {
	return scope{name, cmp.Or(obj.GetAnnotations()[volume.ScopeKey], obj.GetLabels()[volume.ScopeKey])}
}

// checkScopes objects if any of the scopes opts out, or has an unknown value. stated is false if none has a value.
func checkScopes(subject string, scopes ...scope) (objection Finding, stated bool) {
	for _, s := range scopes {
		switch s.value {
		case "":
			continue
		case scopeEnabled:
			stated = true
		case scopeDisabled:
			return Finding{Reason: OptedOut, Detail: fmt.Sprintf("%s is opted out by %s=%s on %s", subject, volume.ScopeKey, s.value, s.object)}, true
		default:
			return Finding{Reason: ScopeInvalid, Detail: fmt.Sprintf("%s has %s=%s on %s", subject, volume.ScopeKey, text.Quote(s.value), s.object)}, true
		}
	}
	return Finding{}, stated
}
