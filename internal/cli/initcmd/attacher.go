package initcmd

import (
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/ha-sidecar/ha-sidecar/internal/base/catalog"
	"github.com/ha-sidecar/ha-sidecar/internal/election/attachers"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// attacherSteps returns a step for each driver whose csi-attacher would carry out a fence, unless the platform runs it.
func (p *planner) attacherSteps() (steps []step) {
	drivers := sets.New[string]()
	for _, class := range p.classes {
		if p.mayUseDetach(class) {
			drivers.Insert(classfence.DriverOf(class))
		}
	}

	for _, driver := range sets.List(drivers) {
		if p.covers(driver) && !p.hasSidecar(driver) && !p.isManaged(driver) {
			steps = append(steps, p.attacherStep(driver))
		}
	}
	return steps
}

// attacherStep lists what a driver's csi-attacher needs so that pods also move off the attacher's own node.
func (p *planner) attacherStep(driver string) step {
	known := catalog.DriverNamed(driver)

	// An attacher that is found, and is not listed, has all that it needs.
	var lacks status.Attacher
	if i := slices.IndexFunc(p.attachers, func(a status.Attacher) bool { return a.Driver == driver }); i >= 0 {
		lacks = p.attachers[i]
	} else if !slices.ContainsFunc(p.leases, func(l *coordinationv1.Lease) bool { return l.Name == attachers.LeaseName(driver) }) {
		lacks = status.Attacher{NeedsReplica: !known.OneController, MayUndoDetach: known.MayAttachAgain(true)}
	}

	text := "Prepare the csi-attacher of driver " + driver + " for the death of its own node. A first failover need not wait for this. "
	if known.OneController {
		text += "Keep its one replica, which ha-sidecar replaces if its node fails. "
	}
	return step{text: text + known.AttacherAdvice(lacks)}
}
