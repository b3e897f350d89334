// Package toleration keeps Kubernetes from starting a second writer. Kubernetes evicts the pods of an unreachable node
// after five minutes, and a ReplicaSet or a Job replaces them at once. If only the kubelet has died, the old pod still
// runs, and nothing keeps both from writing a volume without attachments, such as an NFS share.
//
// The Controller takes tolerationSeconds from such a pod, which cancels the eviction, while the pod's machine is seen to
// run (decide.go). The same patch saves the old values in an annotation (patch.go). So any later leader, or Cleanup
// after an uninstall, can put them back. See ADR 67.
package toleration
