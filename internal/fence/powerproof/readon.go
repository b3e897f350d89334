package powerproof

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/power"
)

// AnnotationReadOn of a Node has a digest for each proven method that has read the current boot as on, in format version 1.
const AnnotationReadOn = "ha-sidecar.io/power-read-on"

// HasStoredReadOn reports whether some leader has recorded that a proven method read this boot as on.
func HasStoredReadOn(node *v1.Node, m power.Method) bool {
	return slices.Contains(strings.Fields(node.Annotations[AnnotationReadOn]), ReadOnKey(node, m))
}

// ReadOnKey returns the entry of AnnotationReadOn for a method, in the node's current boot.
func ReadOnKey(node *v1.Node, m power.Method) string {
	return power.Digest(BootOf(node) + "\n" + m.Target())
}

// BootOf changes whenever the node may be on another machine, or have other devices.
func BootOf(node *v1.Node) string {
	return string(node.UID) + "\n" + node.Spec.ProviderID + "\n" + node.Status.NodeInfo.BootID
}
