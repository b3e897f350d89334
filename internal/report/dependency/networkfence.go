package dependency

import (
	"fmt"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// addonsLease names the Lease by which the controller of kubernetes-csi-addons elects its leader.
const addonsLease = "e8cd140a.openshift.io"

// checkNetworkFence checks the programs that carry out a NetworkFence: the controller of csi-addons, and the sidecar of
// each driver, which that controller calls.
func (c *check) checkNetworkFence() {
	if c.cfg.NetworkFenced == nil {
		return
	}
	drivers := c.cfg.NetworkFenced()
	if len(drivers) == 0 {
		return
	}

	c.checkCephDaemons()
	if c.cfg.Elections == nil {
		return // ha-sidecar calls the driver itself
	}

	labelled := filter(c.allPods, isAddon)
	c.checkAddon("the controller of kubernetes-csi-addons", c.finder.LeaseNamed(addonsLease), labelled, drivers)
	for _, driver := range drivers {
		c.checkAddon("the csi-addons sidecar of driver "+driver, c.finder.LeaseNamed(leader.SanitizeName(driver)+"-csi-addons"), nil, []string{driver})
	}
}

func isAddon(pod *v1.Pod) bool { return pod.Labels["app.kubernetes.io/name"] == "csi-addons" }

// checkAddon reports a program of csi-addons that is down, runs on one node only, or has a long leader Lease. It finds
// the program's workload by the holder of the Lease, which may be nil, and by the known pods.
func (c *check) checkAddon(name string, lease *coordinationv1.Lease, known []*v1.Pod, drivers []string) {
	concerns := func(pod *v1.Pod) bool { return sets.New(c.driversOf(pod)...).HasAny(drivers...) }
	duration := durationOf(lease)
	renewed := lease != nil && c.cfg.Clock.Since(lease.Spec.RenewTime.Time) < max(duration, longLease)
	leaders := replicas(filter(c.allPods, func(pod *v1.Pod) bool { return attachers.Holds(pod, lease) }))
	workloads := workloadsOf(slices.Concat(known, leaders))
	ready := c.readyAmong(filter(c.allPods, func(pod *v1.Pod) bool { return workloads.Has(workloadOf(pod)) }))

	if len(ready) == 0 && !renewed {
		c.report(risk{concerns: concerns, blocks: true, fault: addonsDown, message: name + " does not run, so the network fence gets no answer"})
		return
	}

	if node := ready.onlyNode(); node != "" {
		why := c.whyLost(ready)
		c.report(risk{node: node, concerns: concerns, blocks: why != "", fault: addonsOnOneNode, message: name + " has all its ready pods on node " + node + "; " + consequence(why)})
	}

	if duration > longLease {
		message := fmt.Sprintf("%s has a leader lease of %.0fs; if its leader's node died, the network fence would wait that long", name, duration.Seconds())
		c.report(risk{node: leaders.onlyNode(), concerns: concerns, blocks: false, fault: addonsLeaseLong, message: message})
	}
}

// spares reports whether the risk is one of a storage fence, and the outcome does not depend on that fence.
func (r risk) spares(way status.Way) bool {
	return way != status.Fence && slices.Contains([]fault{addonsDown, addonsOnOneNode, addonsLeaseLong, detachNeedsHost}, r.fault)
}

// checkCephDaemons warns of Ceph daemons that a network fence would cut off together with their node. It changes no
// forecast, because a dead node has lost its daemons anyway. Monitors and OSDs ignore the blocklist.
func (c *check) checkCephDaemons() {
	nodes := sets.New[string]()
	for _, pod := range c.allPods {
		isClient := slices.Contains([]string{"rook-ceph-mds", "rook-ceph-mgr", "rook-ceph-rgw", "rook-ceph-nfs"}, pod.Labels["app"])
		if isClient && pod.Spec.HostNetwork && c.isReady(pod) {
			nodes.Insert(pod.Spec.NodeName)
		}
	}

	if len(nodes) > 0 {
		c.warn(status.Problem{
			Code:    status.FenceHitsCephDaemons,
			Message: "Ceph's MDS, manager or gateway uses the host's network on " + nameNodes(sets.List(nodes)) + ", so a network fence of that node would stop the daemon too",
			Remedy:  "keep a standby of each daemon on another node, or run the daemons on nodes without stateful pods",
		})
	}
}

// ControllerPlugins selects the pods that attach the volumes of a driver with the network fence, or are their standbys.
func (c *Checker) ControllerPlugins(pods []*v1.Pod) []*v1.Pod {
	workloads := sets.New[string]()
	if c.cfg.Elections == nil { // ha-sidecar is the attacher
		if own, err := c.pods.Pods(c.cfg.Namespace).Get(c.cfg.Pod); err == nil {
			workloads.Insert(workloadOf(own))
		}
	} else {
		for _, driver := range c.cfg.NetworkFenced() {
			workloads = workloads.Union(workloadsOf(c.activeAttachers(driver)))
		}
	}

	return filter(pods, func(pod *v1.Pod) bool { return workloads.Has(workloadOf(pod)) })
}

// activeAttachers returns the pods that may hold the Lease of a driver's attacher. On the host's network, the holder is
// the node's name, which fits each attacher of that namespace there.
func (c *Checker) activeAttachers(driver string) []*v1.Pod {
	lease := c.finder.LeaseOf(driver)
	if lease == nil {
		return nil
	}

	pods, _ := c.pods.Pods(lease.Namespace).List(labels.Everything()) // listers do not fail
	return filter(pods, func(pod *v1.Pod) bool {
		return attachers.Holds(pod, lease) && kube.HasAttacher(pod)
	})
}
