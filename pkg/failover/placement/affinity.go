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
	// namespaces are those that it names; others are those that spaces matches.
	namespaces map[string]bool
	spaces     labels.Selector
	pods       labels.Selector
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

// terms parses terms of the pod. The API server has merged matchLabelKeys into
// their selectors. It admits no selector that cannot be parsed; one all the same
// selects nothing.
func terms(pod *v1.Pod, of []v1.PodAffinityTerm) []term {
	if len(of) == 0 {
		return nil
	}
	parsed := make([]term, len(of))
	for i := range of {
		t := term{key: of[i].TopologyKey, namespaces: map[string]bool{}, spaces: selector(of[i].NamespaceSelector), pods: selector(of[i].LabelSelector)}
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

func (c *Cluster) matches(t *term, pod *v1.Pod) bool {
	return t.pods.Matches(labels.Set(pod.Labels)) &&
		(t.namespaces[pod.Namespace] || t.spaces.Matches(c.namespaceLabels(pod.Namespace)))
}

func (c *Cluster) matchesAll(of []term, pod *v1.Pod) bool {
	for i := range of {
		if !c.matches(&of[i], pod) {
			return false
		}
	}
	return true
}

// spacesOf lists the namespaces that a term may find pods in.
func (c *Cluster) spacesOf(t *term) map[string]bool {
	found := maps.Clone(t.namespaces)
	for ns := range c.objects.Namespaces() {
		if t.spaces.Matches(c.namespaceLabels(ns)) {
			found[ns] = true
		}
	}
	return found
}

// domain is the nodes that share the value of a label.
type domain struct{ key, value string }

// tally counts pods by domain.
type tally map[domain]int

func (t tally) add(node *v1.Node, key string, n int) {
	if value, ok := node.Labels[key]; ok {
		t[domain{key, value}] += n
	}
}

func (t tally) sum() (n int) {
	for _, pods := range t {
		n += pods
	}
	return n
}

// lonely applies the pod's required affinity: some pod that matches all terms
// must be in the node's domain of each. The first pod of a kind may go anywhere.
func (m *member) lonely(s *seat) string {
	if len(m.needs) == 0 {
		return ""
	}
	if m.near == nil {
		m.near = tally{}
		m.g.each(m.g.c.spacesOf(&m.needs[0]), func(pod *v1.Pod, node *v1.Node) { m.meet(m.near, pod, node, 1) })
	}
	changed := tally{}
	for _, info := range s.came {
		m.meet(changed, info.pod, s.node, 1)
	}
	for _, info := range s.went {
		m.meet(changed, info.pod, s.node, -1)
	}
	missing := ""
	for _, t := range m.needs {
		value, ok := s.node.Labels[t.key]
		if !ok {
			return "has no label " + t.key + ", which the pod's required affinity needs"
		}
		if at := (domain{t.key, value}); m.near[at]+changed[at] == 0 {
			missing = t.key
		}
	}
	if missing == "" || m.near.sum()+changed.sum() == 0 && m.g.c.matchesAll(m.needs, m.pod) {
		return ""
	}
	return "is outside the pod's required affinity by " + missing
}

func (m *member) meet(t tally, pod *v1.Pod, node *v1.Node, n int) {
	if m.g.c.matchesAll(m.needs, pod) {
		for _, need := range m.needs {
			t.add(node, need.key, n)
		}
	}
}

// repelled applies required anti-affinity in both directions. What concerns the
// host alone is decided by the pods on the node.
func (m *member) repelled(s *seat) string {
	c := m.g.c
	if _, ok := s.node.Labels[v1.LabelHostname]; ok {
		by := first(s.pods, func(other *podInfo) bool {
			return m.g.c.rejects(m.podInfo, other.pod, true) || c.rejects(other, m.pod, true)
		})
		if by != "" {
			return "runs pod " + by + ", with which the pod may not share a node (podAntiAffinity)"
		}
	}
	if m.apart == nil {
		m.apart = m.separate()
	}
	changed := tally{}
	for _, info := range s.came {
		m.avoid(changed, info, s.node, 1)
	}
	for _, info := range s.went {
		m.avoid(changed, info, s.node, -1)
	}
	shared := ""
	for key, value := range s.node.Labels {
		if at := (domain{key, value}); m.apart[at]+changed[at] > 0 && (shared == "" || key < shared) {
			shared = key
		}
	}
	if shared == "" {
		return ""
	}
	return fmt.Sprintf("shares %s=%s with a pod that this pod must be apart from (podAntiAffinity)", shared, s.node.Labels[shared])
}

// rejects reports whether a term of the one excludes the other, by the host or by
// any other label.
func (c *Cluster) rejects(one *podInfo, other *v1.Pod, host bool) bool {
	for i := range one.repels {
		if t := &one.repels[i]; (t.key == v1.LabelHostname) == host && c.matches(t, other) {
			return true
		}
	}
	return false
}

// separate counts in every domain beyond the host the pods that exclude this one
// or are excluded by it.
func (m *member) separate() tally {
	t := tally{}
	for i := range m.repels {
		if own := &m.repels[i]; own.key != v1.LabelHostname {
			m.g.each(m.g.c.spacesOf(own), func(pod *v1.Pod, node *v1.Node) {
				if m.g.c.matches(own, pod) {
					t.add(node, own.key, 1)
				}
			})
		}
	}
	for _, pod := range m.g.c.objects.PodsRepelling() {
		if node := m.g.c.nodes[pod.Spec.NodeName]; node != nil && occupies(pod) && !m.g.left[pod.UID] {
			m.exclude(t, m.g.c.info(pod), node, 1)
		}
	}
	for name, infos := range m.g.arrived {
		for _, info := range infos {
			if node := m.g.c.nodes[name]; node != nil {
				m.exclude(t, info, node, 1)
			}
		}
	}
	return t
}

// avoid counts one pod as separate does.
func (m *member) avoid(t tally, info *podInfo, node *v1.Node, n int) {
	for i := range m.repels {
		if own := &m.repels[i]; own.key != v1.LabelHostname && m.g.c.matches(own, info.pod) {
			t.add(node, own.key, n)
		}
	}
	m.exclude(t, info, node, n)
}

// exclude counts a pod whose terms exclude the member.
func (m *member) exclude(t tally, info *podInfo, node *v1.Node, n int) {
	for i := range info.repels {
		if its := &info.repels[i]; its.key != v1.LabelHostname && m.g.c.matches(its, m.pod) {
			t.add(node, its.key, n)
		}
	}
}

// Tied reports whether the pod's required affinity wants it on the node of the
// other pod.
func (c *Cluster) Tied(pod, other *v1.Pod) bool {
	return slices.ContainsFunc(terms(pod, affinity(pod)), func(t term) bool { return t.key == v1.LabelHostname && c.matches(&t, other) })
}
