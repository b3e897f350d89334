// Package replacer brings back what a failover needs and has lost with the node: the only pod of the cluster's DNS,
// of an admission webhook, of an attacher or of an operator. Kubernetes would replace those pods after five minutes.
//
// The Controller follows the failover of a node until the successors run (progress.go). If it stands still, the
// Controller chooses pods without data, at first only those that are known to be needed (pods.go). It deletes them
// gracefully, so that their ReplicaSets start others. See ADR 47.
//
// It also replaces the controller plugins that a network fence has cut off with their node (blocked.go).
package replacer
