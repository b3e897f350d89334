package dependency

import (
	"fmt"
	"maps"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// longLease is the duration above which a leader Lease delays a failover. Kubernetes notices a dead node sooner than that.
const longLease = time.Minute

// driversOf returns the covered drivers of a pod's claims.
func (c *check) driversOf(pod *v1.Pod) (drivers []string) {
	for _, pv := range c.volumesOf(pod) {
		if source := kube.CSISource(pv); source != nil && c.cfg.Drivers.Has(source.Driver) {
			drivers = append(drivers, source.Driver)
		}
	}
	return drivers
}

func (c *check) attaches(driver string) bool {
	object, _ := c.csiDrivers.Get(driver) // nil if it is missing
	return kube.AttachRequired(driver, object)
}

// checkAttachers reports each csi-attacher that is down, runs on one node only, or has a long leader Lease. It reports
// no problem for one that it cannot find, because a managed control plane hides its own.
func (c *check) checkAttachers() {
	// Beside a driver, ha-sidecar is the attacher itself.
	if c.cfg.Elections == nil {
		var node string
		if own, err := c.pods.Pods(c.cfg.Namespace).Get(c.cfg.Pod); err == nil {
			node = own.Spec.NodeName
		}
		c.checkLeaseDuration("ha-sidecar", c.cfg.LeaseDuration, node, everyPod)
		return
	}

	candidates := filter(c.allPods, kube.HasAttacher)
	leases := map[string]*coordinationv1.Lease{}
	leaders := map[string]replicas{}
	elected := sets.New[string]()
	drivers, _ := c.csiDrivers.List(labels.Everything()) // listers do not fail
	for _, d := range drivers {
		leases[d.Name] = c.finder.LeaseOf(d.Name)
		leaders[d.Name] = filter(candidates, func(pod *v1.Pod) bool { return attachers.Holds(pod, leases[d.Name]) })
		elected = elected.Union(workloadsOf(leaders[d.Name]))
	}

	for _, driver := range slices.Sorted(maps.Keys(leases)) {
		if !c.cfg.Drivers.Has(driver) || !c.attaches(driver) {
			continue
		}

		concerns := func(pod *v1.Pod) bool { return slices.Contains(c.driversOf(pod), driver) }
		workloads := workloadsOf(leaders[driver])
		if len(workloads) == 0 {
			// No pod is known to hold the Lease. Look beside the driver's plugin, but not among the attachers of other drivers.
			unelected := filter(candidates, func(pod *v1.Pod) bool { return !elected.Has(workloadOf(pod)) })
			workloads = workloadsOf(c.finder.BesidePlugin(driver, unelected, c.allPods))
		}

		c.checkLeaseDuration("the attacher of driver "+driver, durationOf(leases[driver]), leaders[driver].onlyNode(), concerns)
		for _, workload := range sets.List(workloads) {
			pods := filter(candidates, func(pod *v1.Pod) bool { return workloadOf(pod) == workload })
			ready := c.readyAmong(pods)
			c.noteUnprepared(driver, pods, ready)

			name := fmt.Sprintf("the attacher of driver %s (%s)", driver, workload)
			if node := ready.onlyNode(); node != "" {
				c.reportLoneAttacher(driver, name+" has all its ready pods on node "+node, ready, concerns)
			} else if len(ready) == 0 && len(workloads) == 1 {
				c.report(risk{concerns: concerns, blocks: true, fault: attacherDown, message: name + " has no ready pod"})
			}
		}
	}
}

// noteUnprepared records what a csi-attacher lacks, so that pods also move off its own node.
func (c *check) noteUnprepared(driver string, pods []*v1.Pod, ready replicas) {
	known := catalog.DriverNamed(driver)
	reconciles := func(pod *v1.Pod) bool { return !slices.ContainsFunc(pod.Spec.Containers, kube.NeverReconciles) }

	a := status.Attacher{Driver: driver, NeedsReplica: ready.onlyNode() != "" && !known.OneController}
	if slices.ContainsFunc(ready, reconciles) {
		a.MayUndoDetach = known.MayAttachAgain(true) || known.MayAttachAgain(false) && c.hasSharedVolume(driver)
	}
	for _, pod := range ready {
		a.Nodes = append(a.Nodes, pod.Spec.NodeName)
	}
	a.UnreadyPods = len(filter(pods, countsAsReplica)) - len(ready)

	if a.NeedsReplica || a.MayUndoDetach {
		c.result.Attachers = append(c.result.Attachers, a)
	}
}

// countsAsReplica reports whether a pod's controller counts it, and so would create no other in its place.
func countsAsReplica(pod *v1.Pod) bool {
	return pod.DeletionTimestamp == nil && pod.Status.Phase != v1.PodFailed && pod.Status.Phase != v1.PodSucceeded
}

// hasSharedVolume reports whether a driver has a volume that several nodes may attach.
func (c *check) hasSharedVolume(driver string) bool {
	pvs, _ := c.volumes.List(labels.Everything()) // listers do not fail
	return slices.ContainsFunc(pvs, func(pv *v1.PersistentVolume) bool {
		source := kube.CSISource(pv)
		return source != nil && source.Driver == driver && !volume.Exclusive(pv)
	})
}

// reportLoneAttacher reports a csi-attacher that would be lost with one node, and whether it would come back.
func (c *check) reportLoneAttacher(driver, finding string, ready replicas, concerns func(*v1.Pod) bool) {
	why := c.whyLost(ready)
	r := risk{node: ready.onlyNode(), concerns: concerns, blocks: why != "", fault: attacherOnOneNode, message: finding + "; " + consequence(why)}
	if r.blocks && slices.ContainsFunc(ready, c.isFreedOnceOff) {
		r.blocks = false
		r.needsMachineOff = true
		r.message = finding + "; if that node died, moves would wait until its machine is switched off or confirmed off"
	}

	if catalog.DriverNamed(driver).OneController {
		r.fault.remedy = "this driver supports only one replica, so let ha-sidecar replace its pod, or run it on a node without stateful pods; see docs/setup/detach.md#prepare-the-attacher"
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

// durationOf returns 0 for a Lease that is nil.
func durationOf(lease *coordinationv1.Lease) time.Duration {
	if lease == nil {
		return 0
	}
	return time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, 0)) * time.Second
}

// checkLeaseDuration reports a leader Lease that lasts too long. The forecasts of the pods on the leader's node become
// delayed, if that node is known.
func (c *check) checkLeaseDuration(who string, duration time.Duration, node string, concerns func(*v1.Pod) bool) {
	if duration <= longLease {
		return
	}
	if node == "" {
		concerns = func(*v1.Pod) bool { return false }
	}

	message := fmt.Sprintf("%s has a leader lease of %.0fs; if its leader's node died, no volume would be attached for that long", who, duration.Seconds())
	c.report(risk{node: node, concerns: concerns, fault: attacherLeaseLong, message: message})
}
