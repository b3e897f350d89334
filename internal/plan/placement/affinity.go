package placement

import (
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// term is one required term of a pod's affinity or anti-affinity.
type term struct {
	key string
	// The term applies to the listed namespaces and to those that the selector matches.
	namespaces        map[string]bool
	namespaceSelector labels.Selector
	pods              labels.Selector
}

func affinity(pod *v1.Pod) []v1.PodAffinityTerm {
	if a := pod.Spec.Affinity; a != nil && a.PodAffinity != nil {
		return a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	}
	return nil
}

func antiAffinity(pod *v1.Pod) []v1.PodAffinityTerm {
	if a := pod.Spec.Affinity; a != nil && a.PodAntiAffinity != nil {
		return a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	}
	return nil
}

// Repels reports whether the pod keeps others away from more than its own node.
func Repels(pod *v1.Pod) bool {
	for _, t := range antiAffinity(pod) {
		if t.TopologyKey != v1.LabelHostname {
			return true
		}
	}
	return false
}

// terms parses a pod's terms. The API server has already merged matchLabelKeys into the selectors and
// validated them. An invalid selector matches nothing.
func terms(pod *v1.Pod, of []v1.PodAffinityTerm) []term {
	if len(of) == 0 {
		return nil
	}

	parsed := make([]term, len(of))
	for i := range of {
		t := term{key: of[i].TopologyKey, namespaces: map[string]bool{}, namespaceSelector: selector(of[i].NamespaceSelector), pods: selector(of[i].LabelSelector)}
		for _, ns := range of[i].Namespaces {
			t.namespaces[ns] = true
		}
		if len(of[i].Namespaces) == 0 && of[i].NamespaceSelector == nil {
			t.namespaces[pod.Namespace] = true
		}
		parsed[i] = t
	}

	return parsed
}

func selector(s *metav1.LabelSelector) labels.Selector {
	parsed, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return parsed
}

// matches reports whether a term selects a pod.
func (c *Cluster) matches(t *term, pod *v1.Pod) bool {
	if !t.pods.Matches(labels.Set(pod.Labels)) {
		return false
	}
	return t.namespaces[pod.Namespace] || t.namespaceSelector.Matches(c.namespaceLabels(pod.Namespace))
}

func (c *Cluster) matchesAll(of []term, pod *v1.Pod) bool {
	for i := range of {
		if !c.matches(&of[i], pod) {
			return false
		}
	}
	return true
}

// namespacesOf lists the namespaces that a term may find pods in.
func (c *Cluster) namespacesOf(t *term) map[string]bool {
	found := maps.Clone(t.namespaces)
	for ns := range c.objects.Namespaces() {
		if t.namespaceSelector.Matches(c.namespaceLabels(ns)) {
			found[ns] = true
		}
	}
	return found
}

// domain is the nodes that share the value of a label.
type domain struct{ key, value string }

// domainCounts counts pods by domain.
type domainCounts map[domain]int

func (t domainCounts) add(node *v1.Node, key string, n int) {
	if value, ok := node.Labels[key]; ok {
		t[domain{key, value}] += n
	}
}

func (t domainCounts) sum() (n int) {
	for _, pods := range t {
		n += pods
	}
	return n
}

// filterAffinity applies the pod's required affinity: for each term, the node's domain must have a pod
// that matches all terms. The first pod of a set that matches itself may go anywhere.
func (m *member) filterAffinity(s *nodeState) string {
	if len(m.affinityTerms) == 0 {
		return ""
	}

	// The counts of the whole cluster are made once. What the group has changed on this node is added for each node.
	if m.affinityCounts == nil {
		m.affinityCounts = domainCounts{}
		m.g.eachPod(m.g.c.namespacesOf(&m.affinityTerms[0]), func(pod *v1.Pod, node *v1.Node) { m.countAffinity(m.affinityCounts, pod, node, 1) })
	}

	changed := domainCounts{}
	for _, info := range s.added {
		m.countAffinity(changed, info.pod, s.node, 1)
	}
	for _, info := range s.preempted {
		m.countAffinity(changed, info.pod, s.node, -1)
	}

	missing := ""
	for _, t := range m.affinityTerms {
		value, ok := s.node.Labels[t.key]
		if !ok {
			return "has no label " + t.key + ", which the pod's required affinity needs"
		}
		if at := (domain{t.key, value}); m.affinityCounts[at]+changed[at] == 0 {
			missing = t.key
		}
	}

	if missing == "" {
		return ""
	}

	firstOfItsGroup := m.affinityCounts.sum()+changed.sum() == 0 && m.g.c.matchesAll(m.affinityTerms, m.pod)
	if firstOfItsGroup {
		return ""
	}
	return "is outside the pod's required affinity by " + missing
}

func (m *member) countAffinity(t domainCounts, pod *v1.Pod, node *v1.Node, n int) {
	if m.g.c.matchesAll(m.affinityTerms, pod) {
		for _, need := range m.affinityTerms {
			t.add(node, need.key, n)
		}
	}
}

// filterAntiAffinity applies required anti-affinity in both directions. Hostname terms only need the
// pods on the node.
func (m *member) filterAntiAffinity(s *nodeState) string {
	c := m.g.c
	if _, ok := s.node.Labels[v1.LabelHostname]; ok {
		by := m.g.nameFirst(s.pods, func(other *podInfo) bool {
			return m.g.c.rejects(m.podInfo, other.pod, byHostnameTerms) || c.rejects(other, m.pod, byHostnameTerms)
		})
		if by != "" {
			return "runs pod " + by + ", with which the pod may not share a node (podAntiAffinity)"
		}
	}

	if m.conflictCounts == nil {
		m.conflictCounts = m.countAllConflicts()
	}

	changed := domainCounts{}
	for _, info := range s.added {
		m.countConflicts(changed, info, s.node, 1)
	}
	for _, info := range s.preempted {
		m.countConflicts(changed, info, s.node, -1)
	}

	shared := ""
	for key, value := range s.node.Labels {
		if at := (domain{key, value}); m.conflictCounts[at]+changed[at] > 0 && sortsFirst(key, shared) {
			shared = key
		}
	}

	if shared == "" {
		return ""
	}
	return fmt.Sprintf("shares %s=%s with a pod that this pod must be apart from (podAntiAffinity)", shared, s.node.Labels[shared])
}

// Values of the argument host of rejects.
const byHostnameTerms = true

// rejects reports whether a term of one excludes other. host selects the hostname terms or the rest.
func (c *Cluster) rejects(one *podInfo, other *v1.Pod, host bool) bool {
	for i := range one.antiAffinityTerms {
		if t := &one.antiAffinityTerms[i]; (t.key == v1.LabelHostname) == host && c.matches(t, other) {
			return true
		}
	}
	return false
}

// countAllConflicts counts, in each domain larger than a node, the pods that exclude the member or are
// excluded by it.
func (m *member) countAllConflicts() domainCounts {
	t := domainCounts{}
	for i := range m.antiAffinityTerms {
		if own := &m.antiAffinityTerms[i]; own.key != v1.LabelHostname {
			m.g.eachPod(m.g.c.namespacesOf(own), func(pod *v1.Pod, node *v1.Node) {
				if m.g.c.matches(own, pod) {
					t.add(node, own.key, 1)
				}
			})
		}
	}

	for _, pod := range m.g.c.objects.PodsRepelling() {
		if node := m.g.c.nodes[pod.Spec.NodeName]; node != nil && occupies(pod) && !m.g.hasLeft(pod) {
			m.countRepelling(t, m.g.c.info(pod), node, 1)
		}
	}

	m.g.eachArrival(m.g.moves.repelling, func(info *podInfo, node *v1.Node) { m.countRepelling(t, info, node, 1) })
	return t
}

// countConflicts is countAllConflicts for one pod.
func (m *member) countConflicts(t domainCounts, info *podInfo, node *v1.Node, n int) {
	for i := range m.antiAffinityTerms {
		if own := &m.antiAffinityTerms[i]; own.key != v1.LabelHostname && m.g.c.matches(own, info.pod) {
			t.add(node, own.key, n)
		}
	}
	m.countRepelling(t, info, node, n)
}

// countRepelling counts a pod whose terms exclude the member.
func (m *member) countRepelling(t domainCounts, info *podInfo, node *v1.Node, n int) {
	for i := range info.antiAffinityTerms {
		if its := &info.antiAffinityTerms[i]; its.key != v1.LabelHostname && m.g.c.matches(its, m.pod) {
			t.add(node, its.key, n)
		}
	}
}

// Tied reports whether the pod's affinity requires it to share a node with other.
func (c *Cluster) Tied(pod, other *v1.Pod) bool {
	return slices.ContainsFunc(terms(pod, affinity(pod)), func(t term) bool { return t.key == v1.LabelHostname && c.matches(&t, other) })
}
