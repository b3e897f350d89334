package capacity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageinformers "k8s.io/client-go/informers/storage/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-base/metrics"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// Defaults of Config; the numbers are external-provisioner's.
const (
	DefaultThreads            = 1
	DefaultPollInterval       = time.Minute
	DefaultTimeout            = 10 * time.Second
	DefaultRetryIntervalStart = time.Second
	DefaultRetryIntervalMax   = 5 * time.Minute
)

// Driver is a CSI driver with GET_CAPACITY.
type Driver interface {
	GetCapacity(ctx context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error)
}

// Segments provides the topology segments of the driver; see topology.Source and topology.Fixed. A driver
// without topology uses topology.Fixed{{}}, a single segment.
type Segments interface {
	// Segments returns the current segments, or an error if they are unknown.
	Segments() ([]topology.Segment, error)
	// HasSynced reports whether Segments is complete.
	HasSynced() bool
	// Subscribe calls changed whenever the segments may have changed.
	Subscribe(changed func()) (unsubscribe func(), err error)
}

// Config configures a Controller. Zero numbers select the defaults.
type Config struct {
	// DriverName is the provisioner of the storage classes, and the value of
	// LabelDriver.
	DriverName string
	// ManagedBy is the value of LabelManagedBy.
	ManagedBy string
	// Namespace contains all objects that the controller manages.
	Namespace string
	// Owner, if set, owns each object, for garbage collection. See FindOwner.
	Owner *metav1.OwnerReference
	// AwaitOwner, if set, provides Owner. Run retries it, and publishes nothing until it succeeds.
	AwaitOwner func(ctx context.Context) (*metav1.OwnerReference, error)

	Driver   Driver
	Segments Segments
	// Client writes, lists and watches CSIStorageCapacity objects of
	// storage.k8s.io/v1.
	Client  kubernetes.Interface
	Classes storageinformers.StorageClassInformer
	// ImmediateBinding also publishes capacity for classes with immediate binding, which the scheduler does
	// not read.
	ImmediateBinding bool

	// Threads is the number of workers.
	Threads int
	// PollInterval is the time between GetCapacity calls for an item, with 20% jitter.
	PollInterval time.Duration
	// Timeout bounds each GetCapacity and each write.
	Timeout time.Duration
	// RetryIntervalStart and RetryIntervalMax bound the backoff of an item.
	RetryIntervalStart, RetryIntervalMax time.Duration
	// IsLeader is checked before each driver call and each write. Nil means always true.
	IsLeader func() bool
	// Report, if set, receives all current refusals of the API server with their remedies, and nil once they
	// have cleared. It must not block. A Reporter turns the calls into events.
	Report func(err error)
	// Registry, if set, gets the metrics.
	Registry metrics.KubeRegistry
	// Clock defaults to the real one.
	Clock clock.WithTicker
}

// withDefaults fills in defaults and validates the config.
func (cfg Config) withDefaults() (Config, error) {
	if cfg.Clock == nil {
		cfg.Clock = clock.RealClock{}
	}
	cfg.Threads = cmp.Or(cfg.Threads, DefaultThreads)
	cfg.PollInterval = cmp.Or(cfg.PollInterval, DefaultPollInterval)
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	cfg.RetryIntervalStart = cmp.Or(cfg.RetryIntervalStart, DefaultRetryIntervalStart)
	cfg.RetryIntervalMax = cmp.Or(cfg.RetryIntervalMax, max(DefaultRetryIntervalMax, cfg.RetryIntervalStart))
	if cfg.IsLeader == nil {
		cfg.IsLeader = func() bool { return true }
	}
	if cfg.Report == nil {
		cfg.Report = func(error) {}
	}

	return cfg, cfg.validate()
}

func (cfg Config) validate() error {
	var errs []error
	for name, value := range map[string]string{"DriverName": cfg.DriverName, "ManagedBy": cfg.ManagedBy} {
		if value == "" {
			errs = append(errs, fmt.Errorf("%s must be set", name))
		} else if problems := content.IsLabelValue(value); len(problems) > 0 {
			errs = append(errs, fmt.Errorf("%s is %q, which is not a valid label value: %s", name, value, strings.Join(problems, ", ")))
		}
	}
	if cfg.Namespace == "" {
		errs = append(errs, errors.New("the Namespace must be set"))
	}
	if cfg.Driver == nil || cfg.Segments == nil || cfg.Client == nil || cfg.Classes == nil {
		errs = append(errs, errors.New("the Driver, Segments, Client and Classes must be set"))
	}
	if cfg.Threads < 0 || cfg.PollInterval < 0 || cfg.Timeout < 0 {
		errs = append(errs, fmt.Errorf("the number of Threads is %d, PollInterval %v and Timeout %v, must be positive", cfg.Threads, cfg.PollInterval, cfg.Timeout))
	}
	if cfg.RetryIntervalStart < 0 || cfg.RetryIntervalMax < cfg.RetryIntervalStart {
		errs = append(errs, fmt.Errorf("RetryIntervalStart %v must be positive and at most RetryIntervalMax %v", cfg.RetryIntervalStart, cfg.RetryIntervalMax))
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("capacity config: %w", err)
	}
	return nil
}
