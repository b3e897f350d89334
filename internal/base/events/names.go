package events

import (
	"regexp"
	"slices"
)

// namespacedObject matches the forms in which messages name an object or a namespace, such as "pod shop/db-0 with
// shop/db-1". Its only group that is not empty is the namespace.
var namespacedObject = regexp.MustCompile(`(?:pod|claim|Lease|with) ([a-z0-9-]+)/|no Namespace ([a-z0-9-]+)`)

// NamesOtherNamespace reports whether a message shows something of another namespace than the given one, in which its
// event would be stored. For the event of a cluster-wide object, namespace is empty, and every namespace is another.
func NamesOtherNamespace(message, namespace string) bool {
	return slices.ContainsFunc(namespacedObject.FindAllStringSubmatch(message, -1), func(match []string) bool {
		return match[1]+match[2] != namespace
	})
}
