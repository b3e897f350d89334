package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/go-logr/logr"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/component-helpers/nodedeclaredfeatures"
	resourcehelpers "k8s.io/component-helpers/resource"
	schedulinghelpers "k8s.io/component-helpers/scheduling/corev1"
)

// filterNode applies the filters that do not depend on other pods. Like every filter it returns
// why the node does not fit, or "".
func (m *member) filterNode(node *v1.Node) string {
	if node.Spec.Unschedulable && !tolerates(m.pod, &v1.Taint{Key: v1.TaintNodeUnschedulable, Effect: v1.TaintEffectNoSchedule}) {
		return "is cordoned"
	}
	if taint := untolerated(m.pod, node); taint != nil {
		return "is tainted " + taint.ToString()
	}
	if !m.selects(node) {
		return "does not match the pod's node selector or affinity"
	}

	for _, feature := range m.features {
		if !slices.Contains(node.Status.DeclaredFeatures, feature) {
			return "does not have the feature " + feature
		}
	}

	if why := m.filterVolumeBinding(node); why != "" {
		return why
	}
	return m.filterVolumeZone(node)
}

// untolerated finds a taint that keeps the pod off the node.
func untolerated(pod *v1.Pod, node *v1.Node) *v1.Taint {
	for i := range node.Spec.Taints {
		taint := &node.Spec.Taints[i]
		repels := taint.Effect == v1.TaintEffectNoSchedule || taint.Effect == v1.TaintEffectNoExecute
		if repels && !tolerates(pod, taint) {
			return taint
		}
	}
	return nil
}

// tolerates reports whether a pod tolerates a taint. It enables the operators Lt and Gt, because the API server admits
// them only if the scheduler supports them.
func tolerates(pod *v1.Pod, taint *v1.Taint) bool {
	return schedulinghelpers.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, taint, true)
}

// selects reports whether the pod's node selector and affinity allow the node. A
// term that cannot be parsed matches nothing.
func (m *member) selects(node *v1.Node) bool {
	ok, err := m.selector.Match(node)
	return ok && err == nil
}

// featuresOf lists the features that a node must declare to run the pod. A
// feature that the pod's present node does not declare is not required: nodes
// before Kubernetes 1.36 declare none, and later ones leave out those that every
// node has.
func (c *Cluster) featuresOf(pod *v1.Pod) []string {
	framework := nodedeclaredfeatures.DefaultFramework
	required, err := framework.InferForPodScheduling(&nodedeclaredfeatures.PodInfo{Spec: &pod.Spec}, version.MajorMinor(1, 0))
	if err != nil || required.IsEmpty() {
		return nil
	}

	names, err := framework.Unmap(required)
	if err != nil {
		return nil
	}

	from := c.nodes[pod.Spec.NodeName]
	if from == nil && !c.anyDeclaresFeatures() {
		return nil
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return from != nil && !slices.Contains(from.Status.DeclaredFeatures, name)
	})
}

// anyDeclaresFeatures reports whether any node declares features.
func (c *Cluster) anyDeclaresFeatures() bool {
	for _, node := range c.nodes {
		if len(node.Status.DeclaredFeatures) > 0 {
			return true
		}
	}
	return false
}

// amounts are quantities as the scheduler counts them: thousandths of a CPU, and
// whole units of everything else.
type amounts map[v1.ResourceName]int64

func amountsOf(list v1.ResourceList) amounts {
	a := make(amounts, len(list))
	for name, quantity := range list {
		if name == v1.ResourceCPU {
			a[name] = quantity.MilliValue()
		} else {
			a[name] = quantity.Value()
		}
	}
	return a
}

// Values of the argument onNode of requests.
const onItsNode, onNewNode = true, false

// requests sums a pod's requests, including init containers, overhead and pod-level requests. On its
// node, a pod that is being resized counts with the larger of spec and status.
func requests(pod *v1.Pod, onNode bool) amounts {
	return amountsOf(resourcehelpers.PodRequests(pod, resourcehelpers.PodResourcesOptions{
		UseStatusResources: onNode, InPlacePodLevelResourcesVerticalScalingEnabled: onNode,
	}))
}

// onlyContainerRequests selects the fast path of request, which most pods of a large cluster take.
func onlyContainerRequests(pod *v1.Pod) bool {
	return len(pod.Spec.InitContainers) == 0 && pod.Spec.Resources == nil && pod.Spec.Overhead == nil &&
		pod.Status.Resources == nil && !slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool {
		return s.AllocatedResources != nil || s.Resources != nil
	})
}

// request is what the pod occupies of one resource.
func (p *podInfo) request(name v1.ResourceName) int64 {
	if p.requests != nil {
		return p.requests[name]
	}
	var sum resource.Quantity
	for i := range p.pod.Spec.Containers {
		if quantity, ok := p.pod.Spec.Containers[i].Resources.Requests[name]; ok {
			sum.Add(quantity)
		}
	}
	if name == v1.ResourceCPU {
		return sum.MilliValue()
	}
	return sum.Value()
}

// filterResources finds a resource of which the node has too little left.
func (m *member) filterResources(s *nodeState) string {
	allocatable := amountsOf(s.node.Status.Allocatable)
	if most := allocatable[v1.ResourcePods]; int64(len(s.pods)) >= most {
		return fmt.Sprintf("has no place for another pod (%d of %d)", len(s.pods), most)
	}

	for _, name := range slices.Sorted(maps.Keys(m.requests)) {
		need := m.requests[name]
		if need == 0 {
			continue
		}
		if m.fromResourceClaim(name) && allocatable[name] == 0 {
			continue
		}

		free := allocatable[name]
		for _, other := range s.pods {
			free -= other.request(name)
		}
		if need > free {
			return fmt.Sprintf("has too little %s (%s needed, %s free)", name, formatAmount(name, need), formatAmount(name, max(free, 0)))
		}
	}
	return ""
}

// fromResourceClaim reports whether the pod got an extended resource through a ResourceClaim. Such a
// resource is not in the node's allocatable list.
func (m *member) fromResourceClaim(name v1.ResourceName) bool {
	status := m.pod.Status.ExtendedResourceClaimStatus
	return status != nil && slices.ContainsFunc(status.RequestMappings, func(r v1.ContainerExtendedResourceRequest) bool {
		return r.ResourceName == string(name)
	})
}

func formatAmount(name v1.ResourceName, amount int64) string {
	switch name {
	case v1.ResourceCPU:
		return resource.NewMilliQuantity(amount, resource.DecimalSI).String()
	case v1.ResourceMemory, v1.ResourceEphemeralStorage:
		return resource.NewQuantity(amount, resource.BinarySI).String()
	}
	return resource.NewQuantity(amount, resource.DecimalSI).String()
}

// hostPorts lists the host ports that a pod occupies while it runs.
func hostPorts(pod *v1.Pod) []v1.ContainerPort {
	var ports []v1.ContainerPort
	add := func(c *v1.Container) {
		for _, port := range c.Ports {
			if port.HostPort > 0 {
				ports = append(ports, port)
			}
		}
	}
	for i := range pod.Spec.InitContainers {
		if c := &pod.Spec.InitContainers[i]; c.RestartPolicy != nil && *c.RestartPolicy == v1.ContainerRestartPolicyAlways {
			add(c)
		}
	}
	for i := range pod.Spec.Containers {
		add(&pod.Spec.Containers[i])
	}
	return ports
}

func (m *member) filterPorts(s *nodeState) string {
	for _, port := range m.ports {
		by := m.g.nameFirst(s.pods, func(other *podInfo) bool {
			return slices.ContainsFunc(other.ports, func(taken v1.ContainerPort) bool { return collide(port, taken) })
		})
		if by != "" {
			return fmt.Sprintf("has host port %d taken by pod %s", port.HostPort, by)
		}
	}
	return ""
}

// collide reports whether two containers cannot have these ports on one node. No
// protocol means TCP, no address means all.
func collide(a, b v1.ContainerPort) bool {
	protocol := func(p v1.ContainerPort) v1.Protocol { return cmp.Or(p.Protocol, v1.ProtocolTCP) }
	all := func(p v1.ContainerPort) bool { return p.HostIP == "" || p.HostIP == "0.0.0.0" }
	samePort := a.HostPort == b.HostPort && protocol(a) == protocol(b)
	sameAddress := all(a) || all(b) || a.HostIP == b.HostIP
	return samePort && sameAddress
}
