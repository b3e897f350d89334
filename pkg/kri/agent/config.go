package agent

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/kri"
)

// Config configures an Agent. Name, Client and the providers are required; a zero duration
// means the default in parentheses.
type Config struct {
	// Name of the node. Under the Node authorizer, Client must be system:node:<Name>.
	Name         string
	Client       kubernetes.Interface
	NodeProvider kri.NodeProvider
	PodProvider  kri.PodProvider
	// OnNodeStatus is called with each status that the API server has accepted; nil for none.
	// It must not change the status, nor call ReportNode.
	OnNodeStatus func(*v1.NodeStatus)
	// Clock is the real one if nil.
	Clock clock.WithTicker

	// LeaseDuration is the duration written to the node's Lease (40s).
	LeaseDuration time.Duration
	// LeaseRenewInterval is how often Ping and RefreshNodeStatus are called (10s).
	LeaseRenewInterval time.Duration
	// PingTimeout is how long Ping may take before it counts as failed (5s).
	PingTimeout time.Duration
	// NodeStatusInterval is how often an unchanged status is written (5m).
	NodeStatusInterval time.Duration
	// PodSyncInterval is how often a pod is synced without a change (10s). See Agent.PodChanged.
	PodSyncInterval time.Duration
	// HousekeepingInterval is how often CleanupPods is called (5s).
	HousekeepingInterval time.Duration
	// APITimeout bounds one request to the API server (10s).
	APITimeout time.Duration
	// ShutdownGrace bounds the grace period of pods when the agent ends (30s).
	ShutdownGrace time.Duration
	// KeepPods leaves the pods running when the agent ends, for the next one to adopt.
	KeepPods bool
}

func (c *Config) complete() error {
	if errs := validation.IsDNS1123Subdomain(c.Name); len(errs) > 0 {
		return fmt.Errorf("node name %q: %s", c.Name, errs[0])
	}
	if c.Client == nil || c.NodeProvider == nil || c.PodProvider == nil {
		return errors.New("a Client, a NodeProvider and a PodProvider are required")
	}
	if c.Clock == nil {
		c.Clock = clock.RealClock{}
	}
	var errs []error
	orDefault := func(name string, value *time.Duration, fallback time.Duration) {
		if *value = cmp.Or(*value, fallback); *value < 0 {
			errs = append(errs, fmt.Errorf("%s %v is negative", name, *value))
		}
	}
	orDefault("lease duration", &c.LeaseDuration, 40*time.Second)
	orDefault("lease renew interval", &c.LeaseRenewInterval, 10*time.Second)
	orDefault("ping timeout", &c.PingTimeout, 5*time.Second)
	orDefault("node status interval", &c.NodeStatusInterval, 5*time.Minute)
	orDefault("pod sync interval", &c.PodSyncInterval, 10*time.Second)
	orDefault("housekeeping interval", &c.HousekeepingInterval, 5*time.Second)
	orDefault("deadline of API requests", &c.APITimeout, 10*time.Second)
	orDefault("shutdown grace", &c.ShutdownGrace, 30*time.Second)
	if c.LeaseDuration < time.Second || c.LeaseRenewInterval >= c.LeaseDuration {
		errs = append(errs, fmt.Errorf("lease renew interval %v must be shorter than the lease duration %v, and that at least 1s",
			c.LeaseRenewInterval, c.LeaseDuration))
	}
	return errors.Join(errs...)
}
