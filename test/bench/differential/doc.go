// Package differential tests pkg/attach/cache in mode Modern against the caches of Kubernetes'
// attach-detach controller. It applies the same random operations to both and compares all
// observable state after each.
//
// One difference is intended: Kubernetes assumes that a new volume is mounted until the node
// reports otherwise, while ours relies on the node's reports alone. The comparison discounts
// this; see assumed. Methods that Kubernetes has removed, such as SetVolumeMountedByNode, are
// not compared.
package differential
