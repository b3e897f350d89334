package nodedeployment

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/utils/clock"
)

// Defaults of Config; the numbers are external-provisioner's.
const (
	DefaultBaseDelay = 20 * time.Second
	DefaultMaxDelay  = time.Minute
	DefaultTimeout   = 15 * time.Second
)

// Place is the node's topology segment. topology.Here implements it.
type Place interface {
	// Admitted reports whether the allowedTopologies of a class include the segment.
	Admitted(allowed []v1.TopologySelectorTerm) (bool, error)
}

// Config configures a Sharer. Zero durations select the defaults.
type Config struct {
	// Node is the name of the Node object (NODE_NAME).
	Node  string
	Place Place
	// Immediate makes the node compete for claims with immediate binding
	// (--node-deployment-immediate-binding). Otherwise another component must select their nodes.
	Immediate bool
	// BaseDelay is the maximum delay before the first attempt to acquire a claim. It doubles with each
	// attempt, up to MaxDelay.
	BaseDelay, MaxDelay time.Duration
	// HasRoom, if set, reports whether the driver has capacity for a claim on this node. After an error with
	// volume.OutcomeRetry the claim is requeued. After any other error it is acquired, so that provisioning
	// reports the failure.
	HasRoom func(ctx context.Context, claim *v1.PersistentVolumeClaim, class *storagev1.StorageClass) (bool, error)
	// Client writes claims: patch where that is allowed, else get and update.
	Client  kubernetes.Interface
	Classes storagelisters.StorageClassLister
	// Timeout bounds one request to the API server.
	Timeout time.Duration
	// Clock is the real one if nil.
	Clock clock.PassiveClock
	// Random returns a uniform number in [0, 1). It defaults to rand.Float64.
	Random func() float64
}

func (cfg Config) withDefaults() (Config, error) {
	cfg.BaseDelay = cmp.Or(cfg.BaseDelay, DefaultBaseDelay)
	cfg.MaxDelay = cmp.Or(cfg.MaxDelay, max(DefaultMaxDelay, cfg.BaseDelay))
	cfg.Timeout = cmp.Or(cfg.Timeout, DefaultTimeout)
	if cfg.Clock == nil {
		cfg.Clock = clock.RealClock{}
	}
	if cfg.Random == nil {
		cfg.Random = rand.Float64
	}
	if cfg.HasRoom == nil {
		cfg.HasRoom = func(context.Context, *v1.PersistentVolumeClaim, *storagev1.StorageClass) (bool, error) {
			return true, nil
		}
	}

	return cfg, cfg.validate()
}

func (cfg Config) validate() error {
	var errs []error
	if cfg.Node == "" {
		errs = append(errs, errors.New("the Node must be set"))
	}
	if cfg.Place == nil || cfg.Client == nil || cfg.Classes == nil {
		errs = append(errs, errors.New("the Place, Client and Classes must be set"))
	}
	// Without a delay, conflicts would cause a hot loop.
	if cfg.BaseDelay < 0 || cfg.MaxDelay < cfg.BaseDelay {
		errs = append(errs, fmt.Errorf("BaseDelay %v must be positive and at most MaxDelay %v", cfg.BaseDelay, cfg.MaxDelay))
	}
	if cfg.Timeout < 0 {
		errs = append(errs, fmt.Errorf("the Timeout is %v, must be positive", cfg.Timeout))
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("nodedeployment config: %w", err)
	}
	return nil
}
