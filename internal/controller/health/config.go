package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Sweeper queries the driver for the health of its volumes. An error means that there is no usable
// result; a partial sweep is not Complete. After volume.ErrNoHealth, Sweep is called without handles
// until it returns anything else.
type Sweeper interface {
	Sweep(ctx context.Context, handles []volume.Handle) (volume.Sweep, error)
}

// VolumeAsker is a Sweeper that can also query single volumes. It is used for unhealthy volumes that
// vanish from the driver's list of unhealthy volumes. If it returns volume.ErrNoHealth, two complete
// lists without the volume count as a recovery.
type VolumeAsker interface {
	VolumeHealth(ctx context.Context, handles []volume.Handle) (volume.Sweep, error)
}

// LegacyAbnormal selects how to treat VolumeCondition.abnormal of CSI 1.3 to 1.12, which names neither
// the problem nor the node.
type LegacyAbnormal string

const (
	// LegacyReport: abnormal is reported as Degraded and never acted on.
	LegacyReport LegacyAbnormal = "report"
	// LegacyFailover: abnormal counts as inaccessible from each node where the
	// volume is attached.
	LegacyFailover LegacyAbnormal = "failover"
)

// Defaults of Config.
const (
	DefaultInterval      = 30 * time.Second
	DefaultConfirmations = 3
	DefaultConfirmAfter  = 10 * time.Second
	DefaultSuspectFor    = 10 * time.Minute
	DefaultSuspectMax    = time.Hour
)

// Config is what a Monitor needs. A zero duration, count or LegacyAbnormal means
// its default.
type Config struct {
	// DriverName is the CSI driver whose volumes are watched.
	DriverName string
	// Drivers replaces DriverName, for several drivers. There is then no Sweeper, and no claim's status is written.
	Drivers volume.Drivers
	Sweeper Sweeper
	Client  kubernetes.Interface
	// Informers gives PersistentVolumes, PersistentVolumeClaims, Pods,
	// VolumeAttachments, CSINodes and Nodes of all namespaces.
	Informers informers.SharedInformerFactory
	// LeaseInformer watches the Leases in kube-node-lease.
	LeaseInformer cache.SharedIndexInformer
	// Leases follows the nodes. The Monitor feeds it from LeaseInformer, and runs its probes.
	Leases *nodestate.Leases
	// Recorder is optional.
	Recorder record.EventRecorder
	// Registry is optional.
	Registry metrics.KubeRegistry
	// Clock defaults to the real clock.
	Clock clock.WithTicker

	// Interval is the time between the starts of two sweeps; up to a tenth is
	// added at random.
	Interval time.Duration
	// QuietInterval, if longer, replaces Interval for the driver while none of its reports awaits confirmation. It has no
	// default.
	QuietInterval time.Duration
	// Confirmations is how many consecutive answers of a polled source confirm
	// a verdict.
	Confirmations int
	// ConfirmAfter is how long we must have seen a failure in an API object, such as a node monitor's report, before we
	// read that object again to confirm it.
	ConfirmAfter time.Duration
	// SuspectFor is how long a failing verdict outlives the VolumeAttachment;
	// it doubles with each repetition up to SuspectMax.
	SuspectFor time.Duration
	SuspectMax time.Duration
	// LegacyAbnormal defaults to LegacyReport.
	LegacyAbnormal LegacyAbnormal
	// DisableClaimStatus turns off writing PersistentVolumeClaim.status.healthStatus. Otherwise the first
	// write detects whether the API server has the field.
	DisableClaimStatus bool
}

// complete sets the defaults and validates the config.
func (c *Config) complete() error {
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}

	c.Drivers = c.Drivers.Or(c.DriverName)
	c.DisableClaimStatus = c.DisableClaimStatus || c.Drivers.IsCluster()
	c.Interval = cmp.Or(c.Interval, DefaultInterval)
	c.Confirmations = cmp.Or(c.Confirmations, DefaultConfirmations)
	c.ConfirmAfter = cmp.Or(c.ConfirmAfter, DefaultConfirmAfter)
	c.SuspectFor = cmp.Or(c.SuspectFor, DefaultSuspectFor)
	c.SuspectMax = cmp.Or(c.SuspectMax, max(DefaultSuspectMax, c.SuspectFor))
	c.LegacyAbnormal = cmp.Or(c.LegacyAbnormal, LegacyReport)

	var errs []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("health: "+format, args...))
		}
	}
	require(c.Drivers.Name() != "", "DriverName is missing")
	require(c.Sweeper != nil || c.Drivers.IsCluster(), "Sweeper is missing")
	require(c.Sweeper == nil || !c.Drivers.IsCluster(), "a Sweeper asks one driver, and cannot serve Drivers")
	require(c.Client != nil, "Client is missing")
	require(c.Informers != nil, "Informers is missing")
	require(c.LeaseInformer != nil, "LeaseInformer is missing")
	require(c.Leases != nil, "Leases is missing")
	require(c.Interval > 0, "Interval is %v, must be positive", c.Interval)
	require(c.ConfirmAfter > 0, "ConfirmAfter is %v, must be positive", c.ConfirmAfter)
	require(c.SuspectFor > 0, "SuspectFor is %v, must be positive", c.SuspectFor)
	require(c.Confirmations >= 1, "Confirmations is %d, must be at least 1", c.Confirmations)
	require(c.SuspectMax >= c.SuspectFor, "SuspectMax %v is shorter than SuspectFor %v", c.SuspectMax, c.SuspectFor)
	require(c.LegacyAbnormal == LegacyReport || c.LegacyAbnormal == LegacyFailover,
		"LegacyAbnormal is %q, must be %q or %q", c.LegacyAbnormal, LegacyReport, LegacyFailover)
	return errors.Join(errs...)
}
