package statuscmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// The resources that stand for their pods.
const (
	statefulSets = "statefulsets"
	deployments  = "deployments"
	claims       = "persistentvolumeclaims"
)

// workload is a StatefulSet, a Deployment or a claim.
type workload struct{ resource, name string }

func (w workload) String() string {
	return map[string]string{statefulSets: "StatefulSet", deployments: "Deployment", claims: "claim"}[w.resource] + " " + w.name
}

// isReplica goes by the name, which also covers a StatefulSet's pod that does not exist now.
func (w workload) isReplica(pod string) bool {
	ordinal, found := strings.CutPrefix(pod, w.name+"-")
	_, err := strconv.ParseUint(ordinal, 10, 32)
	return w.resource == statefulSets && found && err == nil
}

func (w workload) has(pod *v1.Pod) bool {
	switch w.resource {
	case claims:
		return slices.Contains(slices.Collect(maps.Values(kube.ClaimNames(pod))), w.name)
	case deployments:
		owner := metav1.GetControllerOf(pod)
		return owner != nil && owner.Name == w.name+"-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
	}
	return w.isReplica(pod.Name)
}

// members are the pods and claims of a workload, and the other pods of its namespace.
type members struct {
	workload
	namespace            string
	pods, others, claims sets.Set[string]
}

// checkNamespace fails only if the API server says that there is none, since the user may lack the right to ask.
func (c *cluster) checkNamespace(ctx context.Context, name string) error {
	if name == "" {
		return nil
	}
	if _, err := c.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{}); apierrors.IsNotFound(err) {
		return fmt.Errorf("namespace %s does not exist; check -n, or use -A", name)
	}
	return nil
}

func (c *cluster) findMembers(ctx context.Context, namespace string, w workload) (m members, err error) {
	m = members{w, namespace, sets.New[string](), sets.New[string](), sets.New[string]()}
	switch w.resource {
	case claims:
		_, err = c.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, w.name, metav1.GetOptions{})
		m.claims.Insert(w.name)
	case statefulSets:
		_, err = c.AppsV1().StatefulSets(namespace).Get(ctx, w.name, metav1.GetOptions{})
	case deployments:
		var d *appsv1.Deployment
		if d, err = c.AppsV1().Deployments(namespace).Get(ctx, w.name, metav1.GetOptions{}); err == nil {
			m.addClaimsOf(&v1.Pod{Spec: d.Spec.Template.Spec})
		}
	}
	if err != nil {
		return m, fmt.Errorf("reading %s in namespace %s: %w", w, namespace, err)
	}
	list, err := c.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return m, fmt.Errorf("listing the pods of %s: %w", w, err)
	}
	for i := range list.Items {
		pod := &list.Items[i]
		if !w.has(pod) {
			m.others.Insert(pod.Name)
			continue
		}
		m.pods.Insert(pod.Name)
		if w.resource != claims {
			m.addClaimsOf(pod)
		}
	}
	return m, nil
}

func (m members) addClaimsOf(pod *v1.Pod) {
	for _, claim := range kube.ClaimNames(pod) {
		m.claims.Insert(claim)
	}
}

// hasPod and hasClaim take NAMESPACE/NAME.
func (m members) hasPod(pod string) bool {
	name, found := strings.CutPrefix(pod, m.namespace+"/")
	if !found {
		return false
	}
	return m.pods.Has(name) || m.isReplica(name)
}

func (m members) hasClaim(claim string) bool {
	name, found := strings.CutPrefix(claim, m.namespace+"/")
	return found && m.claims.Has(name)
}

// narrow removes what a report says of other workloads. A pod that is gone is recognized by its claims.
func (m members) narrow(r *status.Report) {
	in := &r.Instance
	r.Pods = slices.DeleteFunc(r.Pods, func(p status.Pod) bool { return !m.hasPod(p.Namespace + "/" + p.Name) })
	in.Moves = slices.DeleteFunc(in.Moves, func(move status.Move) bool { return !slices.ContainsFunc(move.Pods, m.hasPod) })
	in.PastMoves = slices.DeleteFunc(in.PastMoves, func(move status.PastMove) bool {
		return !slices.ContainsFunc(move.Pods, m.hasPod) && !slices.ContainsFunc(move.Claims, m.hasClaim)
	})
	in.Outages = slices.DeleteFunc(in.Outages, func(o status.Outage) bool {
		if o.Namespace != m.namespace || m.others.Has(o.Name) {
			return true
		}
		return !m.hasPod(o.Namespace+"/"+o.Name) && !m.claims.HasAny(o.Claims...)
	})
}

// collectAbout checks that the subject exists, and narrows the fetched reports to it.
func (c *cluster) collectAbout(ctx context.Context, about subject, fetch func() ([]status.Report, error)) ([]status.Report, error) {
	if err := c.checkNamespace(ctx, about.namespace); err != nil {
		return nil, err
	}
	if about.workload.name == "" {
		return fetch()
	}
	m, err := c.findMembers(ctx, about.namespace, about.workload)
	if err != nil {
		return nil, err
	}
	reports, err := fetch()
	for i := range reports {
		m.narrow(&reports[i])
	}
	return reports, err
}
