package history

import (
	"context"
	"reflect"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

const (
	// interval is the least time between two writes. It is shorter than two moves of one volume can be apart, of which the
	// second replaces the record of the first.
	interval       = 5 * time.Second
	requestTimeout = 5 * time.Second
)

// Config configures a Recorder.
type Config struct {
	// Lease is the name of the installation's Lease.
	Lease      string
	ConfigMaps coreclient.ConfigMapInterface
	// Observe returns what is down, and the moves that have ended since a time. complete is false while a new leader does
	// not know that yet.
	Observe func(movesSince time.Time) (seen Observation, complete bool)
}

// Recorder keeps the history while its process leads.
type Recorder struct {
	cfg Config
	// outages are the current ones, which the ConfigMap lacks for as long as it cannot be written.
	outages []status.PastOutage
	// stored is what the ConfigMap had when it was last read or written. isLoaded is false before the first read.
	stored   []status.PastOutage
	isLoaded bool
	// observedAt is zero until the first observation, which takes the moves of all times.
	observedAt time.Time
}

// NewRecorder returns a Recorder that has read nothing yet.
func NewRecorder(cfg Config) *Recorder { return &Recorder{cfg: cfg} }

// Run records the outages until ctx ends.
func (r *Recorder) Run(ctx context.Context) error {
	logger := klog.FromContext(ctx)
	hasFailed := false

	wait.UntilWithContext(ctx, func(ctx context.Context) {
		// A panic must not end a process that moves pods.
		err := runner.Recover(logger, nil, func() error { return r.record(ctx) })
		if err != nil && !hasFailed && ctx.Err() == nil {
			logger.Error(err, "Failed to store the history of outages, will retry. No move waits for it")
		}
		hasFailed = err != nil
	}, interval)
	return nil
}

func (r *Recorder) record(ctx context.Context) error {
	if err := r.load(ctx); err != nil {
		return err
	}

	seen, complete := r.cfg.Observe(r.observedAt)
	if !complete {
		return nil // An outage that this leader has yet to find would seem to have ended.
	}
	seen.previous = r.observedAt
	r.observedAt = seen.Now
	r.outages = merge(r.outages, seen)

	if reflect.DeepEqual(r.outages, r.stored) {
		return nil
	}
	return r.store(ctx)
}

// load reads what earlier leaders have stored. A history that cannot be read is never replaced.
func (r *Recorder) load(ctx context.Context) error {
	if r.isLoaded {
		return nil
	}

	cm, err := r.configMap().Read(ctx)
	if err != nil {
		return err
	}
	if r.stored, err = Decode(cm); err != nil {
		return err
	}

	r.outages = r.stored
	r.isLoaded = true
	return nil
}

func (r *Recorder) store(ctx context.Context) error {
	cm, err := r.configMap().Read(ctx)
	if err != nil {
		return err
	}
	if cm, err = withOutages(cm, r.outages); err != nil {
		return err
	}

	if err := r.configMap().Write(ctx, cm); err != nil {
		return err
	}

	r.stored = r.outages
	return nil
}

func (r *Recorder) configMap() kube.ConfigMap {
	return kube.ConfigMap{Client: r.cfg.ConfigMaps, Name: ConfigMapName(r.cfg.Lease), Timeout: requestTimeout}
}
