package dependency

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

const (
	// longLease outlasts the time that Kubernetes takes to notice a dead node.
	longLease = time.Minute
	// leaseGoneAfter is the age at which a Lease counts as left over.
	leaseGoneAfter = 10 * time.Minute
)

// driversOf returns the covered drivers of a pod's claims.
func (c *check) driversOf(pod *v1.Pod) (drivers []string) {
	for _, name := range kube.ClaimNames(pod) {
		if claim, err := c.claims.PersistentVolumeClaims(pod.Namespace).Get(name); err == nil {
			pv, _ := c.volumes.Get(claim.Spec.VolumeName) // nil if it is missing
			if source := kube.CSISource(pv); source != nil && c.cfg.Drivers.Has(source.Driver) {
				drivers = append(drivers, source.Driver)
			}
		}
	}
	return drivers
}

func (c *check) attaches(driver string) bool {
	object, err := c.csiDrivers.Get(driver)
	return err != nil || ptr.Deref(object.Spec.AttachRequired, true)
}

func isAttacher(c v1.Container) bool { return strings.Contains(c.Name, "attacher") }

// checkAttachers says nothing of an attacher that it cannot find: a managed control plane hides its own.
func (c *check) checkAttachers() {
	if c.cfg.Elections == nil {
		var node string
		if own, err := c.pods.Pods(c.cfg.Namespace).Get(c.cfg.Pod); err == nil {
			node = own.Spec.NodeName
		}
		c.checkLeaseDuration("ha-sidecar", c.cfg.LeaseDuration, node, everyPod)
		return
	}
	candidates := filter(c.allPods, func(pod *v1.Pod) bool { return slices.ContainsFunc(pod.Spec.Containers, isAttacher) })
	leases, leaders, elected := map[string]*coordinationv1.Lease{}, map[string][]*v1.Pod{}, sets.New[string]()
	drivers, _ := c.csiDrivers.List(labels.Everything()) // listers do not fail
	for _, d := range drivers {
		leases[d.Name] = c.attacherLease(d.Name)
		leaders[d.Name] = filter(candidates, func(pod *v1.Pod) bool { return holds(pod, leases[d.Name]) })
		elected = elected.Union(workloadsOf(leaders[d.Name]))
	}
	for _, driver := range slices.Sorted(maps.Keys(leases)) {
		if !c.cfg.Drivers.Has(driver) || !c.attaches(driver) {
			continue
		}
		concerns := func(pod *v1.Pod) bool { return slices.Contains(c.driversOf(pod), driver) }
		workloads := workloadsOf(leaders[driver])
		if len(workloads) == 0 {
			workloads = workloadsOf(c.besidePlugin(driver, filter(candidates, func(pod *v1.Pod) bool { return !elected.Has(workloadOf(pod)) })))
		}
		c.checkLease(driver, leases[driver], leaders[driver], concerns)
		for _, workload := range sets.List(workloads) {
			ready := c.readyAmong(filter(candidates, func(pod *v1.Pod) bool { return workloadOf(pod) == workload }))
			name := fmt.Sprintf("the attacher of driver %s (%s)", driver, workload)
			if node := ready.onlyNode(); node != "" {
				c.reportLoneAttacher(name+" has all its ready pods on node "+node, ready, concerns)
			} else if len(ready) == 0 && len(workloads) == 1 {
				c.report(risk{concerns: concerns, blocks: true, reason: move.AttacherDown, message: name + " has no ready pod"})
			}
		}
	}
}

func (c *check) reportLoneAttacher(finding string, ready replicas, concerns func(*v1.Pod) bool) {
	why := c.whyLost(ready)
	r := risk{node: ready.onlyNode(), concerns: concerns, blocks: why != "", reason: move.AttacherOnOneNode, message: finding + "; " + consequence(why)}
	if r.blocks && slices.ContainsFunc(ready, isFreedByPowerFence) {
		r.blocks, r.needsPowerFence = false, true
		r.message = finding + "; if that node died, moves would wait until its machine is switched off or confirmed off"
	}
	c.report(r)
}

func workloadsOf(pods []*v1.Pod) sets.Set[string] {
	names := sets.New[string]()
	for _, pod := range pods {
		names.Insert(workloadOf(pod))
	}
	return names
}

// attacherLease returns nil if no attacher of the driver is elected.
func (c *check) attacherLease(driver string) *coordinationv1.Lease {
	return c.findLease(attacherLeaseName(driver), c.attacherNamespaces(driver))
}

// attacherNamespaces selects the namespaces in which a Lease may be that of a driver's attacher. An attacher with a
// client certificate has no ServiceAccount with storage rights, and to ignore it could cause two writers. So a Lease
// is ignored only while a namespace with those rights has the real one.
func (c *Checker) attacherNamespaces(driver string) func(namespace string) bool {
	if c.findLease(attacherLeaseName(driver), c.hasStorageRights) != nil {
		return c.hasStorageRights
	}
	return func(string) bool { return true }
}

// hasStorageRights is false for the namespace of a tenant, who can give any name to a Lease or a container.
func (c *Checker) hasStorageRights(namespace string) bool {
	return c.cfg.HasStorageRights == nil || c.cfg.HasStorageRights(namespace)
}

func (c *check) leaseNamed(name string) *coordinationv1.Lease {
	return c.findLease(name, func(string) bool { return true })
}

// findLease returns a Lease of that name that is in use in one of the selected namespaces, or nil.
func (c *Checker) findLease(name string, selects func(namespace string) bool) *coordinationv1.Lease {
	for _, obj := range c.cfg.Elections.List() {
		lease, ok := obj.(*coordinationv1.Lease)
		named := ok && lease.Name == name && selects(lease.Namespace)
		if named && lease.Spec.RenewTime != nil && c.cfg.Clock.Since(lease.Spec.RenewTime.Time) < leaseGoneAfter {
			return lease
		}
	}
	return nil
}

// holds compares the holder with the pod's host name. On the host's network that is the node's, perhaps without its domain.
func holds(pod *v1.Pod, lease *coordinationv1.Lease) bool {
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

// besidePlugin returns the candidates in the namespace of a driver's node plugin, whose directory has the driver's name.
func (c *check) besidePlugin(driver string, candidates []*v1.Pod) []*v1.Pod {
	if len(candidates) == 0 || c.cfg.Drivers.HasSidecar(driver) {
		return nil
	}
	namespaces := sets.New[string]()
	for _, pod := range c.allPods {
		for i := range pod.Spec.Volumes {
			if host := pod.Spec.Volumes[i].HostPath; host != nil && path.Base(host.Path) == driver {
				namespaces.Insert(pod.Namespace)
			}
		}
	}
	return filter(candidates, func(pod *v1.Pod) bool { return namespaces.Has(pod.Namespace) })
}

func (c *check) checkLease(driver string, lease *coordinationv1.Lease, leaders replicas, concerns func(*v1.Pod) bool) {
	if lease == nil {
		return
	}
	duration := time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0)) * time.Second
	c.checkLeaseDuration("the attacher of driver "+driver, duration, leaders.onlyNode(), concerns)
}

// checkLeaseDuration delays the pods on the leader's node, if that is known.
func (c *check) checkLeaseDuration(who string, duration time.Duration, node string, concerns func(*v1.Pod) bool) {
	if duration <= longLease {
		return
	}
	if node == "" {
		concerns = func(*v1.Pod) bool { return false }
	}
	message := fmt.Sprintf("%s has a leader lease of %.0fs; if its leader's node died, no volume would be attached for that long", who, duration.Seconds())
	c.report(risk{node: node, concerns: concerns, reason: move.AttacherLeaseLong, message: message})
}
