package permissions

import (
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/holdstore"
	"github.com/ha-sidecar/ha-sidecar/internal/report/history"
)

// The lists leave out the rights that only some classes or flags need.

const read = "list watch"

// Common is what every controller needs.
var Common = []Right{
	{Resource: "events", Verbs: "create patch"},
	{Resource: "persistentvolumes", Verbs: "get " + read},
	{Resource: "nodes", Verbs: "get " + read},
	{Resource: "volumeattachments.storage.k8s.io", Verbs: "get " + read},
	{Resource: "csinodes.storage.k8s.io", Verbs: "get " + read},
}

// Leases returns the rights that the election needs. They are checked before it begins.
func Leases(names []string) []Right {
	const leases = "leases.coordination.k8s.io"
	rights := []Right{{Resource: leases, Verbs: "create", Namespace: OwnNamespace, Essential: true}}
	for _, name := range names {
		rights = append(rights, Right{Resource: leases, Verbs: "get update", Namespace: OwnNamespace, Name: name, Essential: true})
	}
	return rights
}

// Provisioner is what the provisioner controller needs.
var Provisioner = []Right{
	{Resource: "persistentvolumes", Verbs: "create delete", Essential: true},
	{Resource: "persistentvolumes", Verbs: "patch"},
	{Resource: "persistentvolumeclaims", Verbs: "get update " + read},
	{Resource: "storageclasses.storage.k8s.io", Verbs: read},
	{Resource: "configmaps", Verbs: "get list create update", Namespace: OwnNamespace, Essential: true},
}

// Attacher is what the attacher controller needs.
var Attacher = []Right{
	{Resource: "volumeattachments.storage.k8s.io", Verbs: "patch", Essential: true},
	{Resource: "volumeattachments.storage.k8s.io/status", Verbs: "patch", Essential: true},
	{Resource: "persistentvolumes", Verbs: "patch", Essential: true},
}

// Resizer is what the resizer controller needs.
var Resizer = []Right{
	{Resource: "persistentvolumes", Verbs: "patch", Essential: true},
	{Resource: "persistentvolumeclaims", Verbs: "get " + read},
	{Resource: "persistentvolumeclaims/status", Verbs: "patch", Essential: true},
	{Resource: "volumeattributesclasses.storage.k8s.io", Verbs: read},
}

// Snapshotter is what the snapshotter controller needs.
var Snapshotter = []Right{
	{Resource: "volumesnapshotcontents.snapshot.storage.k8s.io", Verbs: "get patch " + read, Essential: true},
	{Resource: "volumesnapshotcontents.snapshot.storage.k8s.io/status", Verbs: "patch", Essential: true},
	{Resource: "volumesnapshotclasses.snapshot.storage.k8s.io", Verbs: read, Essential: true},
	{Resource: "volumesnapshots.snapshot.storage.k8s.io", Verbs: "get"},
}

// Health is what the health controller needs.
var Health = []Right{
	{Resource: "pods", Verbs: "get " + read},
	{Resource: "persistentvolumeclaims", Verbs: read},
	{Resource: "events", Verbs: "list"},
	{Resource: "persistentvolumes", Verbs: "patch"},
	{Resource: "leases.coordination.k8s.io", Verbs: "get " + read, Namespace: v1.NamespaceNodeLease},
}

// Coverage is what the coverage controller needs.
var Coverage = []Right{
	{Resource: "leases.coordination.k8s.io", Verbs: read},
	{Resource: "clusterroles.rbac.authorization.k8s.io", Verbs: "list"},
	{Resource: "clusterrolebindings.rbac.authorization.k8s.io", Verbs: "list"},
}

// Failover is what the failover controller needs.
var Failover = []Right{
	{Resource: "namespaces", Verbs: read},
	{Resource: "csidrivers.storage.k8s.io", Verbs: read},
	{Resource: "storageclasses.storage.k8s.io", Verbs: read},
	{Resource: "statefulsets.apps", Verbs: read},
	{Resource: "replicasets.apps", Verbs: read},
	{Resource: "poddisruptionbudgets.policy", Verbs: read},
}

// NetworkFence is what the network fence of a driver needs.
func NetworkFence(driver string) []Right {
	return []Right{
		{Resource: "configmaps", Verbs: "create", Namespace: OwnNamespace},
		{Resource: "configmaps", Verbs: "get update", Namespace: OwnNamespace, Name: "ha-sidecar-fences-" + strings.ToLower(driver)},
	}
}

// StoredHolds is what a driver's holds need in order to outlive their Nodes and the process.
func StoredHolds(driver string) []Right {
	return []Right{
		{Resource: "configmaps", Verbs: "create", Namespace: OwnNamespace},
		{Resource: "configmaps", Verbs: "get update", Namespace: OwnNamespace, Name: holdstore.ConfigMapName(driver)},
	}
}

// History is what the installation with a Lease needs to store its outages.
func History(lease string) []Right {
	return []Right{
		{Resource: "configmaps", Verbs: "create", Namespace: OwnNamespace},
		{Resource: "configmaps", Verbs: "get update", Namespace: OwnNamespace, Name: history.ConfigMapName(lease)},
	}
}

// Webhooks is what the check of admission webhooks needs.
var Webhooks = []Right{
	{Resource: "validatingwebhookconfigurations.admissionregistration.k8s.io", Verbs: "list"},
	{Resource: "mutatingwebhookconfigurations.admissionregistration.k8s.io", Verbs: "list"},
	{Resource: "services", Verbs: "get"},
}

// Moving is what moving pods needs.
var Moving = []Right{
	{Resource: "pods/eviction", Verbs: "create"},
	{Resource: "pods", Verbs: "delete"},
	{Resource: "pods/status", Verbs: "patch"},
	{Resource: "nodes", Verbs: "patch"},
	{Resource: "nodes/status", Verbs: "patch"},
	{Resource: "volumeattachments.storage.k8s.io", Verbs: "patch delete"},
}

// Tolerations is what keeping Kubernetes from starting a second writer needs, on a failed node and in a move.
var Tolerations = []Right{{Resource: "pods", Verbs: "patch"}}
