package move

import v1 "k8s.io/api/core/v1"

// Namespaces are those whose objects a text names. The users of one namespace can read its events, so an event must
// name nothing of another. The zero value has no namespace.
type Namespaces struct {
	First string
	// HasMore is true if there are others. Their names do not matter, because no event may show such a text.
	HasMore bool
}

// NamespacesOf returns the namespaces of the pods.
func NamespacesOf(pods ...*v1.Pod) (all Namespaces) {
	for _, pod := range pods {
		all = all.With(pod.Namespace)
	}
	return all
}

// With adds namespaces.
func (n Namespaces) With(names ...string) Namespaces {
	for _, name := range names {
		switch {
		case name == "":
			// A cluster-wide object has no namespace.
		case n.First == "":
			n.First = name
		case name != n.First:
			n.HasMore = true
		}
	}
	return n
}

// HasOtherThan reports whether the text must be kept from the events of a namespace. For the event of a cluster-wide
// object, which Kubernetes stores in the namespace default, namespace is empty.
func (n Namespaces) HasOtherThan(namespace string) bool {
	return n.HasMore || n.First != "" && n.First != namespace
}

// Naming returns the finding with a note that its texts name these pods, or other objects of their namespaces.
func (f Finding) Naming(pods ...*v1.Pod) Finding {
	for _, pod := range pods {
		f = f.NamingNamespace(pod.Namespace)
	}
	return f
}

// NamingNamespace is Naming for objects that are known by their namespaces. The zero Finding stays zero.
func (f Finding) NamingNamespace(names ...string) Finding {
	if f.Reason != "" {
		f.Names = f.Names.With(names...)
	}
	return f
}

// Quoting returns the finding with a note that its texts have the Message of another, as worded for a subject.
func (f Finding) Quoting(other Finding, s Subject) Finding {
	if other.Reason == "" {
		return f
	}

	for _, named := range []Namespaces{other.Names, s.VetoNames, {First: s.Undrainable.Namespace}} {
		f.Names = f.Names.With(named.First)
		f.Names.HasMore = f.Names.HasMore || named.HasMore
	}
	return f
}

// EventMessageIn is EventMessage for the users of a namespace. It leaves out what names an object of another one.
func (f Finding) EventMessageIn(namespace string, s Subject) string {
	if f.Names.HasOtherThan(namespace) {
		return s.Reword(f.Reason.Row().Meaning) + "; this involves another namespace, so ask an administrator to run kubectl ha-sidecar status"
	}

	if s.VetoNames.HasOtherThan(namespace) {
		s.Veto = "a pod of another namespace must not be fenced"
		if s.Precaution != "" {
			s.Precaution = "have an administrator run kubectl ha-sidecar status"
		}
	}
	s.HidesUndrainable = s.Undrainable.Namespace != namespace
	return f.EventMessage(s)
}
