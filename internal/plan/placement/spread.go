package placement

import (
	"math"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/version"
)

// spread is a topology spread constraint that must be met.
type spread struct {
	v1.TopologySpreadConstraint
	pods labels.Selector
	// eligible are the nodes whose domains are compared.
	eligible map[string]bool
	// count is how many matching pods a domain has, by the label's value.
	count map[string]int
	// least are the two smallest domains, the smallest first.
	least [2]domainSize
}

// domainSize is the number of matching pods in the domain with that value of the label.
type domainSize struct {
	value string
	pods  int
}

// spreadsOf lists the constraints of the pod; each is counted when first needed.
func spreadsOf(pod *v1.Pod) []*spread {
	var found []*spread
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable != v1.DoNotSchedule {
			continue
		}
		sp := &spread{TopologySpreadConstraint: c, pods: selector(c.LabelSelector)}
		for _, key := range c.MatchLabelKeys {
			// A selector that selects nothing has no requirements to add to.
			requirements, selectable := sp.pods.Requirements()
			if value, ok := pod.Labels[key]; ok && selectable {
				sp.pods = labels.SelectorFromSet(labels.Set{key: value}).Add(requirements...)
			}
		}
		found = append(found, sp)
	}
	return found
}

// filterSpread applies the constraints: with the pod, the node's domain may have at
// most maxSkew pods more than the smallest one.
func (m *member) filterSpread(s *nodeState) string {
	for _, sp := range m.spreads {
		value, ok := s.node.Labels[sp.TopologyKey]
		if !ok {
			return "has no label " + sp.TopologyKey + ", over which the pod must be spread"
		}

		if sp.count == nil {
			m.count(sp)
		}

		// Correct the counts for the pods that the group has added to this node, or preempted there.
		there := sp.count[value]
		least := sp.least[0].pods
		if sp.eligible[s.node.Name] {
			for _, info := range s.added {
				there += m.weight(sp, info.pod)
			}
			for _, info := range s.preempted {
				// A pod that is being deleted was not counted in the first place.
				if info.pod.DeletionTimestamp == nil || info.isSuccessor {
					there -= m.weight(sp, info.pod)
				}
			}
			other := least
			if sp.least[0].value == value {
				other = sp.least[1].pods
			}
			least = min(other, there)
		}

		tooFewDomains := sp.MinDomains != nil && len(sp.count) < int(*sp.MinDomains)
		if tooFewDomains || len(sp.count) == 0 {
			least = 0
		}
		if sp.pods.Matches(labels.Set(m.pod.Labels)) {
			there++
		}

		if there-least > int(sp.MaxSkew) {
			return "would have too many of these pods by " + sp.TopologyKey + " (topologySpreadConstraints)"
		}
	}
	return ""
}

// weight is 1 for a pod that a constraint counts.
func (m *member) weight(sp *spread, pod *v1.Pod) int {
	if sp.pods.Empty() && m.g.c.isBefore138() {
		return 0
	}

	if pod.Namespace == m.pod.Namespace && sp.pods.Matches(labels.Set(pod.Labels)) {
		return 1
	}
	return 0
}

// isBefore138 reports whether all kubelets are older than Kubernetes 1.38, from which on the scheduler counts every pod of
// the namespace for an empty labelSelector. No kubelet is newer than the control plane, so one of 1.38 shows that version.
func (c *Cluster) isBefore138() bool {
	if c.before138 == nil {
		c.before138 = new(true)
		for _, node := range c.nodes {
			if v, err := version.ParseGeneric(node.Status.NodeInfo.KubeletVersion); err != nil || v.AtLeast(version.MajorMinor(1, 38)) {
				c.before138 = new(false)
			}
		}
	}
	return *c.before138
}

// count fills in the domains of a constraint.
func (m *member) count(sp *spread) {
	sp.eligible = map[string]bool{}
	sp.count = map[string]int{}

	for _, node := range m.g.c.nodes {
		if m.eligible(sp, node) {
			sp.eligible[node.Name] = true
			sp.count[node.Labels[sp.TopologyKey]] += 0 // an empty domain counts too
		}
	}

	m.g.eachPod(map[string]bool{m.pod.Namespace: true}, func(pod *v1.Pod, node *v1.Node) {
		// A pod that is being deleted does not count, but the successor of one does.
		counts := pod.DeletionTimestamp == nil || m.g.hasLeft(pod)
		if counts && sp.eligible[node.Name] {
			sp.count[node.Labels[sp.TopologyKey]] += m.weight(sp, pod)
		}
	})
	sp.least[0].pods = math.MaxInt32
	sp.least[1].pods = math.MaxInt32
	for value, pods := range sp.count {
		switch {
		case pods < sp.least[0].pods:
			sp.least[1] = sp.least[0]
			sp.least[0] = domainSize{value, pods}
		case pods < sp.least[1].pods:
			sp.least[1] = domainSize{value, pods}
		}
	}
}

// eligible reports whether the node counts for the constraint: it has the topology keys of all
// constraints, and meets the constraint's inclusion policies.
func (m *member) eligible(sp *spread, node *v1.Node) bool {
	for _, other := range m.spreads {
		if _, ok := node.Labels[other.TopologyKey]; !ok {
			return false
		}
	}

	honorsAffinity := sp.NodeAffinityPolicy == nil || *sp.NodeAffinityPolicy == v1.NodeInclusionPolicyHonor
	if honorsAffinity && !m.selects(node) {
		return false
	}
	return sp.NodeTaintsPolicy == nil || *sp.NodeTaintsPolicy != v1.NodeInclusionPolicyHonor || untolerated(m.pod, node) == nil
}
