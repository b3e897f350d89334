package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Defaults of Config; the numbers are external-attacher's.
const (
	DefaultWorkers            = 10
	DefaultTimeout            = 15 * time.Second
	DefaultRetryIntervalStart = time.Second
	DefaultRetryIntervalMax   = 5 * time.Minute
	DefaultEvidenceInterval   = time.Minute
)

// Driver is the part of a CSI driver that the controller calls. Errors are classified by
// volume.OutcomeOf, which defaults to uncertain, and by gRPC's status.FromError.
type Driver interface {
	ControllerPublish(ctx context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error)
	ControllerUnpublish(ctx context.Context, req *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error)
}

// Capabilities are the capabilities of the driver's controller that shape a
// publish request.
type Capabilities struct {
	// PublishReadOnly is true if the driver has PUBLISH_READONLY. Without it readonly is never set.
	PublishReadOnly bool
	// SingleNodeMultiWriter is true if the driver has SINGLE_NODE_MULTI_WRITER. With it ReadWriteOnce
	// and ReadWriteOncePod become the finer access modes of CSI 1.5.
	SingleNodeMultiWriter bool
	// TellsPublished is true if the driver can report where its volumes are published, as Config.Evidence needs.
	TellsPublished bool
}

// Evidence reports where the driver has published its volumes.
type Evidence interface {
	// Published returns node IDs by volume, for at least those handles that the driver reports. An
	// omitted volume is published again. After an error, all states are unknown.
	Published(ctx context.Context, handles []volume.Handle) (map[volume.Handle][]string, error)
}

// Config configures a Controller. Zero numbers take the defaults above.
type Config struct {
	// DriverName is the name that VolumeAttachments give as spec.attacher.
	DriverName string
	Driver     Driver
	// Capabilities is called before each publish, because a driver restart may change them. Nil: none.
	Capabilities func() Capabilities
	// Evidence is polled every EvidenceInterval if the driver supports it. Nil: never.
	Evidence         Evidence
	EvidenceInterval time.Duration
	// ResyncInterval is how often volumes that differ from their desired state are requeued. Zero: never.
	ResyncInterval time.Duration
	// DetachOrphans unpublishes volumes that two consecutive lists show on a node of this cluster without
	// a VolumeAttachment.
	DetachOrphans bool
	// ManualDetachDelay is the longest delay of a detach after a user deleted the VolumeAttachment while
	// a Ready node uses the volume. Zero: report it and detach at once.
	ManualDetachDelay time.Duration
	// Trivial is for a driver without PUBLISH_UNPUBLISH_VOLUME:
	// VolumeAttachments are marked attached without a call, and finalizers that
	// an older setup left are removed.
	Trivial bool
	// DefaultFSType is used where a PersistentVolume names none. May be empty.
	DefaultFSType string

	Client    kubernetes.Interface
	Informers informers.SharedInformerFactory
	// Recorder gets events on VolumeAttachments. Nil: no events.
	Recorder record.EventRecorder
	// Registry gets the metrics. Nil: they are not registered.
	Registry metrics.KubeRegistry
	// Clock defaults to the real one.
	Clock clock.WithTicker

	// Workers is the number of workers of each queue.
	Workers int
	// Timeout bounds each CSI call, and each request to the API server.
	Timeout time.Duration
	// RetryIntervalStart and RetryIntervalMax bound the backoff of one volume on one node.
	RetryIntervalStart, RetryIntervalMax time.Duration
	// HoldOff is how long after the start of Run a previous leader's calls may still take effect. Set it
	// to the longest publish timeout of any leader. It is raised to Timeout.
	HoldOff time.Duration
	// Settled is called when Run starts. It reports whether all calls of previous leaders have ended, so
	// that HoldOff can be skipped. Nil: unknown.
	Settled func() bool
	// AwaitsHold, if set, reports whether a Node may have fenced mounts although it has no hold yet. Nothing is published to it.
	// For a Node that has been deleted, it gets one that has only the name.
	AwaitsHold func(*v1.Node) bool
	// Released, if set, is called when Holds becomes false for a volume. It must not block.
	Released func(volume.Handle)
	// Order, if set, orders publishes and unpublishes with the calls of other controllers.
	Order *order.Table
	// IsLeader is checked before each write and CSI call, and must use the monotonic clock. Nil: always the leader.
	IsLeader func() bool
}

// withDefaults fills in the defaults and validates the config.
func (cfg Config) withDefaults() (Config, error) {
	if cfg.Clock == nil {
		cfg.Clock = clock.RealClock{}
	}
	cfg.Workers = cmp.Or(cfg.Workers, DefaultWorkers)
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	cfg.RetryIntervalStart = cmp.Or(cfg.RetryIntervalStart, DefaultRetryIntervalStart)
	cfg.RetryIntervalMax = cmp.Or(cfg.RetryIntervalMax, max(DefaultRetryIntervalMax, cfg.RetryIntervalStart))
	cfg.EvidenceInterval = cmp.Or(cfg.EvidenceInterval, DefaultEvidenceInterval)

	if cfg.IsLeader == nil {
		cfg.IsLeader = func() bool { return true }
	}
	if cfg.Settled == nil {
		cfg.Settled = func() bool { return false }
	}
	if cfg.Released == nil {
		cfg.Released = func(volume.Handle) {}
	}
	if cfg.Capabilities == nil {
		cfg.Capabilities = func() Capabilities { return Capabilities{} }
	}

	if err := cfg.validate(); err != nil {
		return cfg, err
	}

	// A previous leader's call may have run for as long as one of ours does.
	cfg.HoldOff = max(cfg.HoldOff, cfg.Timeout)
	return cfg, nil
}

func (cfg Config) validate() error {
	var errs []error
	if cfg.DriverName == "" {
		errs = append(errs, errors.New("DriverName must be set"))
	}
	if cfg.Driver == nil && !cfg.Trivial {
		errs = append(errs, errors.New("attach: Driver must be set"))
	}
	if cfg.Client == nil {
		errs = append(errs, errors.New("attach: Client must be set"))
	}
	if cfg.Informers == nil {
		errs = append(errs, errors.New("attach: Informers must be set"))
	}

	if cfg.Workers < 0 {
		errs = append(errs, fmt.Errorf("attach: Workers is %d, must be positive", cfg.Workers))
	}
	if cfg.Timeout < 0 || cfg.HoldOff < 0 {
		errs = append(errs, errors.New("attach: Timeout and HoldOff must not be negative"))
	}
	if cfg.ManualDetachDelay < 0 {
		errs = append(errs, fmt.Errorf("ManualDetachDelay is %v, must not be negative", cfg.ManualDetachDelay))
	}
	if cfg.EvidenceInterval < 0 || cfg.ResyncInterval < 0 {
		errs = append(errs, fmt.Errorf("EvidenceInterval is %v and ResyncInterval %v, must not be negative", cfg.EvidenceInterval, cfg.ResyncInterval))
	}
	if cfg.RetryIntervalStart < 0 || cfg.RetryIntervalMax < cfg.RetryIntervalStart {
		errs = append(errs, fmt.Errorf("RetryIntervalStart %v must be positive and at most RetryIntervalMax %v", cfg.RetryIntervalStart, cfg.RetryIntervalMax))
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("attach config: %w", err)
	}
	return nil
}
