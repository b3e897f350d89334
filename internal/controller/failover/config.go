package failover

import (
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Verdicts provides the health of the driver's volumes, and of the nodes.
type Verdicts interface {
	// VerdictsAndFailedNodes returns both as of one moment. The caller may keep the verdicts. The names are sorted and read-only.
	VerdictsAndFailedNodes() ([]volume.Verdict, []string)
	// Unmonitored returns why the volumes of a node are not checked, or "".
	Unmonitored(node string) string
	// Changed signals that the verdicts have changed.
	Changed() <-chan struct{}
}

// Fences provides the list of fences.
type Fences interface {
	// Offers returns the fences in the order in which they are tried, with their obstacles on the nodes. Those of
	// sidecars come first, and a machine fence last. A volume has the first storage fence that covers it.
	Offers(nodes []string) []volume.FenceOffer
}

// Leases knows which nodes no longer renew their Leases. Verdicts.Changed signals a change.
type Leases interface {
	Overdue() []string
}

// PlanObserver gets the records of each plan. It is no function, so that Config stays comparable.
type PlanObserver interface {
	// NotePlan must not block.
	NotePlan(Troubles)
}

// Evidence knows which nodes are silent, and which read off.
type Evidence interface {
	Evidence() volume.NodeEvidence
}

// Config configures a Controller.
type Config struct {
	Policy
	Verdicts Verdicts
	// Leases may be nil: no move waits for other nodes that may have failed.
	Leases Leases
	// Evidence may be nil: no node is silent, or reads off. Verdicts.Changed signals a change.
	Evidence Evidence
	Fences   Fences
	// Subject gets the events about the controller itself. Nil: the CSIDriver.
	Subject *v1.ObjectReference
	// Informers is started by the caller after New. PersistentVolumes, claims,
	// pods, VolumeAttachments, nodes, CSINodes, CSIDrivers, StorageClasses, StatefulSets
	// and namespaces are watched.
	Informers informers.SharedInformerFactory
	// Failing receives the names of PersistentVolumes in ModeEnforce. It is
	// never closed, and a slow reader stalls nothing.
	Failing chan<- string
	// Plans may be nil.
	Plans PlanObserver
	// Recorder may be nil: no events.
	Recorder record.EventRecorder
	// Registry may be nil: no metrics.
	Registry metrics.KubeRegistry
	// Clock defaults to the real clock.
	Clock clock.Clock
}

func (c *Config) validate() error {
	errs := []error{c.Validate()}
	if c.Verdicts == nil {
		errs = append(errs, errors.New("no source of verdicts: the health controller must run in this process (--controllers)"))
	}
	if c.Fences == nil {
		errs = append(errs, errors.New("no list of fences"))
	}
	if c.Informers == nil {
		errs = append(errs, errors.New("no informers"))
	}
	if c.Mode == ModeEnforce && c.Failing == nil {
		errs = append(errs, fmt.Errorf("--failover-mode=%s: no receiver of failing volumes", c.Mode))
	}
	return errors.Join(errs...)
}

// Mode selects whether decisions are made and acted on.
type Mode string

const (
	// ModeOff: nothing is decided.
	ModeOff Mode = "off"
	// ModeObserve: everything is decided and shown, nothing is moved.
	ModeObserve Mode = "observe"
	// ModeEnforce: moves are fed into the failing-PV channel.
	ModeEnforce Mode = "enforce"
)

// Scope selects the pods that may move. The zero value is ScopeAll.
type Scope string

const (
	// ScopeAll: every pod that has not opted out.
	ScopeAll Scope = "all"
	// ScopeOptIn: only pods that have opted in.
	ScopeOptIn Scope = "opt-in"
)

// Backoff slows down a workload that fails over again and again.
type Backoff struct {
	// Free is how many moves in a row are not delayed.
	Free int
	// Initial is the delay after the last free move; it doubles with each
	// further one.
	Initial time.Duration
	// Max bounds the delay. A workload that was not moved for twice as long
	// starts anew.
	Max time.Duration
}

// Policy has the operator's settings.
type Policy struct {
	// DriverName is the CSI driver's name.
	DriverName string
	// Drivers replaces DriverName, for several drivers.
	Drivers volume.Drivers
	Mode    Mode
	Scope   Scope
	// FenceProblem explains why the configured fence is unusable, and what to do. It is then not offered.
	FenceProblem string
	// TrustShutdown selects the nodes that count as off by the cloud's shutdown taint.
	TrustShutdown volume.ShutdownTrust
	// TrustNodeDeletion counts the machine of a deleted Node as off.
	TrustNodeDeletion bool
	// MaintenanceTimeout is how long a cordoned node that is down may take to come back before its pods are moved.
	MaintenanceTimeout time.Duration
	// MaxFailingNodes is how many nodes may fail before the circuit breaker opens,
	// and how many may be held: a percentage of the nodes with the driver, or a
	// number of them. It is at least one, and never half or more (one of two may).
	// "100%" switches the circuit breaker off.
	MaxFailingNodes intstr.IntOrString
	// MaxSilentNodes replaces MaxFailingNodes for nodes whose ports are silent, unless it is zero. It is never half or more.
	MaxSilentNodes intstr.IntOrString
	// StormCooldown is the pause of the open circuit breaker before one pod is moved
	// as a trial. A failed trial doubles it.
	StormCooldown time.Duration
	// EarlyTrial lets the first trial begin after 30 s, if all failing nodes respond and their volumes return errors. Such
	// pods then wait no longer than that for the limit on held nodes either.
	EarlyTrial bool
	// StormWindow is how long an unconfirmed verdict on another node counts as a sign of a mass failure.
	// It must cover the time needed to confirm a failure. It is finite because the stale status of a dead
	// kubelet is never confirmed.
	StormWindow time.Duration
	// HoldOff is how long nothing moves after Run starts, which is after every
	// start of the process and every change of leader.
	HoldOff time.Duration
	// StandbySkipsHoldOff exempts the pods of a failed node from HoldOff, if this process has observed the nodes as a standby.
	StandbySkipsHoldOff bool
	// MovesPerMinute is how many pods may be moved in any 60 seconds, by this
	// leader and the ones before it. A closure larger than that goes alone.
	MovesPerMinute int
	Backoff        Backoff
}

// DefaultPolicy returns the documented defaults for a driver.
func DefaultPolicy(driver string) Policy {
	return Policy{
		DriverName:         driver,
		Mode:               ModeObserve,
		Scope:              ScopeAll,
		MaintenanceTimeout: 5 * time.Minute,
		TrustShutdown:      volume.TrustShutdownAuto,
		MaxFailingNodes:    intstr.FromString("20%"),
		StormCooldown:      5 * time.Minute,
		StormWindow:        2 * time.Minute,
		HoldOff:            15 * time.Second,
		MovesPerMinute:     120,
		Backoff:            Backoff{Free: 3, Initial: time.Minute, Max: 30 * time.Minute},
	}
}

// Validate reports every value that cannot be used, each with its flag.
func (p Policy) Validate() error {
	var errs []error
	if p.drivers().Name() == "" {
		errs = append(errs, errors.New("the driver's name is not known: failover starts after the driver has reported it"))
	}
	switch p.Mode {
	case ModeOff, ModeObserve, ModeEnforce:
	default:
		errs = append(errs, fmt.Errorf("--failover-mode=%s: must be off, observe or enforce", p.Mode))
	}
	if !slices.Contains([]Scope{"", ScopeAll, ScopeOptIn}, p.Scope) {
		errs = append(errs, fmt.Errorf("--failover-scope=%s: must be all or opt-in", p.Scope))
	}
	if !p.TrustShutdown.Valid() {
		errs = append(errs, fmt.Errorf("--trust-shutdown-taint=%s: must be auto, always or never", p.TrustShutdown))
	}
	if err := validateNodeLimit(p.MaxFailingNodes); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, validateSilentLimit(p.MaxSilentNodes))

	if p.MovesPerMinute < 1 {
		errs = append(errs, fmt.Errorf("--moves-per-minute=%d: must be at least 1", p.MovesPerMinute))
	}

	for _, d := range []struct {
		flag  string
		value time.Duration
	}{
		{"--storm-cooldown", p.StormCooldown},
		{"the storm window", p.StormWindow},
		{"--hold-off", p.HoldOff},
		{"--maintenance-timeout", p.MaintenanceTimeout},
		{"--workload-backoff-initial", p.Backoff.Initial},
		{"--workload-backoff-max", p.Backoff.Max},
	} {
		if d.value < 0 {
			errs = append(errs, fmt.Errorf("%s=%s: must not be negative", d.flag, d.value))
		}
	}

	if p.Backoff.Free < 1 {
		errs = append(errs, fmt.Errorf("--workload-free-moves=%d: must be at least 1, or nothing would ever move", p.Backoff.Free))
	}
	if p.Backoff.Max < p.Backoff.Initial {
		errs = append(errs, fmt.Errorf("--workload-backoff-max=%s: must not be below --workload-backoff-initial=%s", p.Backoff.Max, p.Backoff.Initial))
	}
	return errors.Join(errs...)
}

func (p Policy) drivers() volume.Drivers { return p.Drivers.Or(p.DriverName) }

func validateNodeLimit(share intstr.IntOrString) error {
	value, err := intstr.GetScaledValueFromIntOrPercent(&share, 100, false)
	switch {
	case err != nil:
		return fmt.Errorf("--max-failing-nodes=%s: must be a percentage such as 20%%, or a number of nodes", share.String())
	case value < 1, share.Type == intstr.String && value > 100:
		return fmt.Errorf("--max-failing-nodes=%s: must be between 1%% and 100%%, or a number of at least 1", share.String())
	}
	return nil
}

func validateSilentLimit(share intstr.IntOrString) error {
	value, err := intstr.GetScaledValueFromIntOrPercent(&share, 100, false)
	switch {
	case share == intstr.IntOrString{}:
	case err != nil, value < 1, share.Type == intstr.String && value >= 50:
		return fmt.Errorf("--max-silent-nodes=%s: must be a percentage from 1%% to 49%%, or a number of at least 1", share.String())
	}
	return nil
}
