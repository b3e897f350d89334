package failover

import (
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Health knows the state of the volumes and the nodes.
type Health interface {
	// VerdictsAndFailedNodes returns both as of one moment. The caller may keep the verdicts. The names are sorted and read-only.
	VerdictsAndFailedNodes() ([]volume.Verdict, []string)
	// Unmonitored returns why the volumes of a node are not checked, or "".
	Unmonitored(node string) string
	// Changed signals that a verdict, or one of the answers of Leases, has changed.
	Changed() <-chan struct{}
}

// Leases knows the nodes that may have failed. nodestate.Leases implements it.
type Leases interface {
	// Overdue returns the nodes that no longer renew their Leases.
	Overdue() []string
	// Evidence says which nodes are silent, and which read off.
	Evidence() volume.NodeEvidence
}

// Config configures a Controller.
type Config struct {
	plan.Policy
	Health Health
	Leases Leases
	// Fences returns the value of Snapshot.Fences, with the obstacles on some nodes.
	Fences func(nodes []string) []volume.FenceOffer
	// Subject gets the events about the controller itself. Nil: the CSIDriver.
	Subject *v1.ObjectReference
	// Informers is started by the caller after New. PersistentVolumes, claims,
	// pods, VolumeAttachments, nodes, CSINodes, CSIDrivers, StorageClasses, StatefulSets
	// and namespaces are watched.
	Informers informers.SharedInformerFactory
	// Failing receives the names of PersistentVolumes in ModeEnforce. It is
	// never closed, and a slow reader stalls nothing.
	Failing chan<- string
	// OnPlan gets each plan, and must not block. It may be nil.
	OnPlan func(plan.Plan)
	// Recorder may be nil: no events.
	Recorder record.EventRecorder
	// Registry may be nil: no metrics.
	Registry metrics.KubeRegistry
	// Clock defaults to the real clock.
	Clock clock.Clock
}

func (c *Config) validate() error {
	errs := []error{c.Validate()}
	if c.Health == nil || c.Leases == nil {
		errs = append(errs, errors.New("no source of verdicts: the health controller must run in this process (--controllers)"))
	}
	if c.Fences == nil {
		errs = append(errs, errors.New("no list of fences"))
	}
	if c.Informers == nil {
		errs = append(errs, errors.New("no informers"))
	}
	if c.Mode == plan.ModeEnforce && c.Failing == nil {
		errs = append(errs, fmt.Errorf("--failover-mode=%s: no receiver of failing volumes", c.Mode))
	}
	return errors.Join(errs...)
}
