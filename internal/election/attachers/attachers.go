// Package attachers finds the Leases and the pods of the drivers' own csi-attachers.
package attachers

import (
	"path"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/clock"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// leaseGoneAfter is the age at which a Lease counts as left over.
const leaseGoneAfter = 10 * time.Minute

// Finder answers from caches.
type Finder struct {
	// Elections has the Leases of all namespaces.
	Elections cache.Store
	// HasStorageRights reports whether the attachers' Leases of a namespace count. If it is nil, all do.
	HasStorageRights func(namespace string) bool
	Drivers          volume.Drivers
	Clock            clock.PassiveClock
}

// LeaseName is the name that external-attacher gives the Lease of a driver.
func LeaseName(driver string) string {
	return leader.SanitizeName(coverage.AttacherLeasePrefix + strings.ToLower(driver))
}

// LeaseOf returns nil if no attacher of the driver is elected.
func (f Finder) LeaseOf(driver string) *coordinationv1.Lease {
	return f.findLease(LeaseName(driver), f.NamespacesOf(driver))
}

// NamespacesOf selects the namespaces in which a Lease may be that of a driver's attacher. An attacher with a
// client certificate has no ServiceAccount with storage rights, and to ignore it could cause two writers. So a Lease
// is ignored only while a namespace with those rights has the real one.
func (f Finder) NamespacesOf(driver string) func(namespace string) bool {
	if f.findLease(LeaseName(driver), f.Trusts) != nil {
		return f.Trusts
	}
	return func(string) bool { return true }
}

// Trusts is false for the namespace of a tenant, who can give any name to a Lease or a container.
func (f Finder) Trusts(namespace string) bool {
	return f.HasStorageRights == nil || f.HasStorageRights(namespace)
}

// LeaseNamed returns a Lease that is in use in any namespace, or nil.
func (f Finder) LeaseNamed(name string) *coordinationv1.Lease {
	return f.findLease(name, func(string) bool { return true })
}

// findLease returns a Lease of that name that is in use in one of the selected namespaces, or nil.
func (f Finder) findLease(name string, selects func(namespace string) bool) *coordinationv1.Lease {
	for _, obj := range f.Elections.List() {
		lease, ok := obj.(*coordinationv1.Lease)
		named := ok && lease.Name == name && selects(lease.Namespace)
		if named && lease.Spec.RenewTime != nil && f.Clock.Since(lease.Spec.RenewTime.Time) < leaseGoneAfter {
			return lease
		}
	}
	return nil
}

// Holds compares the holder with the pod's host name. On the host's network that is the node's, perhaps without its domain.
func Holds(pod *v1.Pod, lease *coordinationv1.Lease) bool {
	if lease == nil || lease.Namespace != pod.Namespace {
		return false
	}
	names := []string{leader.SanitizeName(pod.Name)}
	if pod.Spec.HostNetwork {
		short, _, _ := strings.Cut(pod.Spec.NodeName, ".")
		names = append(names, short, leader.SanitizeName(pod.Spec.NodeName))
	}
	holder, _, _ := strings.Cut(ptr.Deref(lease.Spec.HolderIdentity, ""), "_") // controller-runtime appends a UUID
	return slices.Contains(names, holder)
}

// BesidePlugin returns the candidates in the namespace of a driver's node plugin, whose directory has the driver's name.
// It looks for that plugin among pods.
func (f Finder) BesidePlugin(driver string, candidates, pods []*v1.Pod) []*v1.Pod {
	if len(candidates) == 0 || f.Drivers.HasSidecar(driver) {
		return nil
	}
	namespaces := sets.New[string]()
	for _, pod := range pods {
		for i := range pod.Spec.Volumes {
			if host := pod.Spec.Volumes[i].HostPath; host != nil && path.Base(host.Path) == driver {
				namespaces.Insert(pod.Namespace)
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(pod *v1.Pod) bool { return !namespaces.Has(pod.Namespace) })
}
