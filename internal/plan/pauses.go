package plan

import (
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/text"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
)

// checkPauses requires that neither the node nor a driver of the closure is paused. Its pods may have healthy
// shared volumes that are no part of it.
func checkPauses(s situation, m *plannedMove) (findings move.Findings) {
	for _, p := range m.pods {
		findings = findings.With(checkDriverPauses(s.clusterView, p.ownUses()))
	}

	for _, vol := range m.volumes {
		name := s.drivers.DriverOf(vol.key.Handle)
		switch driver := s.CSIDrivers[name]; {
		case driver != nil:
			findings = findings.With(checkPause("CSIDriver", driver))
		case s.attaches(name): // The kubelet's NFS plugin needs no such object.
			findings = findings.With(move.Findings{{
				Reason: move.InconsistentObjects, Remedy: "create it",
				Detail: "there is no CSIDriver object " + name + ", so it is not known whether volumes are attached or a pause is set",
			}})
		}
	}

	if m.node.state.Deleted() {
		return findings
	}
	return findings.With(checkPause("Node", m.node.object))
}

func checkDriverPauses(c *clusterView, uses []use) (findings move.Findings) {
	for _, u := range uses {
		// A sidecar follows only the pause of its own driver.
		source := kube.CSISource(u.PV)
		if source == nil || !c.drivers.IsCluster() && !u.Ours {
			continue
		}

		if driver := c.CSIDrivers[source.Driver]; driver != nil {
			findings = findings.With(checkPause("CSIDriver", driver))
		}
	}
	return findings
}

func checkPause(kind string, obj metav1.Object) move.Findings {
	if reason, paused := kube.Paused(obj); paused {
		return because(move.Paused, fmt.Sprintf("failover is paused (%s) on %s %s", reason, kind, obj.GetName()))
	}
	return nil
}

// checkMaintenance gives a node that is down and cordoned time to come back.
func checkMaintenance(s situation, m *plannedMove) move.Findings {
	switch {
	case !m.node.isCordoned(), m.node.isOff():
		return nil
	case len(m.pods) == 0, slices.ContainsFunc(m.pods, func(p *podView) bool { return p.pod.DeletionTimestamp != nil }):
		return nil // the pod does not come back with its node
	case m.node.needsMachineOff():
		return nil // that fence waits for as long as the cordon lasts
	}

	var until time.Time
	for _, f := range s.failuresOf(m.closure) {
		if !f.ofNode {
			return nil // maintenance does not explain a failure of the volume itself
		}
		until = move.Earlier(until, f.since.Add(s.Policy.MaintenanceTimeout))
	}

	if !s.now.Before(until) {
		return nil
	}
	return becauseUntil(move.Maintenance, until, fmt.Sprintf("node %s is cordoned, which suggests maintenance, so its pods are moved at %s (--maintenance-timeout)", m.node.name, text.Time(until)))
}
