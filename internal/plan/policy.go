package plan

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/budget"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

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

// Policy has the operator's settings.
type Policy struct {
	// Drivers are the one of a sidecar, or those that ha-sidecar cluster watches.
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
	Backoff        budget.Backoff
}

// DefaultPolicy returns the documented defaults, without Drivers.
func DefaultPolicy() Policy {
	return Policy{
		Mode:               ModeObserve,
		Scope:              ScopeAll,
		MaintenanceTimeout: 5 * time.Minute,
		TrustShutdown:      volume.TrustShutdownAuto,
		MaxFailingNodes:    intstr.FromString("20%"),
		StormCooldown:      5 * time.Minute,
		StormWindow:        2 * time.Minute,
		HoldOff:            15 * time.Second,
		MovesPerMinute:     120,
		Backoff:            budget.Backoff{Free: 3, Initial: time.Minute, Max: 30 * time.Minute},
	}
}

// Validate reports every value that cannot be used, each with its flag.
func (p Policy) Validate() error {
	var errs []error
	if p.Drivers.Name() == "" {
		errs = append(errs, errors.New("the driver's name is not known: failover starts after the driver has reported it"))
	}
	if !slices.Contains([]Mode{ModeOff, ModeObserve, ModeEnforce}, p.Mode) {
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
	isSet := share != intstr.IntOrString{}
	isInvalid := err != nil || value < 1 || share.Type == intstr.String && value >= 50
	if isSet && isInvalid {
		return fmt.Errorf("--max-silent-nodes=%s: must be a percentage from 1%% to 49%%, or a number of at least 1", share.String())
	}
	return nil
}

func (p Policy) limits() budget.Limits {
	return budget.Limits{
		MaxFailingNodes: p.MaxFailingNodes, MaxSilentNodes: p.MaxSilentNodes, Cooldown: p.StormCooldown, EarlyTrial: p.EarlyTrial,
		HoldOff: p.HoldOff, MovesPerMinute: p.MovesPerMinute, Backoff: p.Backoff,
	}
}
