// Package attach tests attach and detach on a real control plane, with a proxy that records every call to
// the driver. Prefixes in test names identify public bug reports: EA is external-attacher, EP is
// external-provisioner and KK is Kubernetes. Cases that need no control plane are in pkg/attach.
//
// The tests share one world. Those that restart a component or change global state run first, serially.
// The others then run in parallel, each with its own volumes.
//
// KK32807 (tested in pkg/attach/cache), KK101229 and KK119528 have no test here because they concern
// kube-controller-manager, not the attacher.
package attach
