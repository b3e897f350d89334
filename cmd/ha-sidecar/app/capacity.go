package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
)

// CapacityOptions configure the CSIStorageCapacity objects. Names and defaults are
// external-provisioner's.
type CapacityOptions struct {
	Enabled          bool
	Threads          int
	PollInterval     time.Duration
	ImmediateBinding bool
	OwnerLevel       int
	// QPS and Burst are a separate API rate limit, unless both are 0.
	QPS   float32
	Burst int
}

// external-provisioner's defaults apply if only one of QPS and Burst is set.
const (
	defaultCapacityQPS   = 1
	defaultCapacityBurst = 5
)

func (o *Options) addCapacityFlags(fs *pflag.FlagSet) {
	c := &o.Capacity
	fs.BoolVar(&c.Enabled, "enable-capacity", c.Enabled, "publish CSIStorageCapacity objects for the scheduler")
	fs.IntVar(&c.Threads, "capacity-threads", c.Threads, "concurrent GetCapacity calls")
	fs.DurationVar(&c.PollInterval, "capacity-poll-interval", c.PollInterval, "time between polls of each topology segment and class")
	fs.BoolVar(&c.ImmediateBinding, "capacity-for-immediate-binding", c.ImmediateBinding, "also publish capacity for classes with immediate binding")
	fs.IntVar(&c.OwnerLevel, "capacity-ownerref-level", c.OwnerLevel, "owner of the objects: 0 the Pod, 1 its controller, ...; -1 none")
	fs.Float32Var(&c.QPS, "kube-api-capacity-qps", c.QPS, "separate API requests per second for the objects")
	fs.IntVar(&c.Burst, "kube-api-capacity-burst", c.Burst, "burst of --kube-api-capacity-qps")
}

func (c *CapacityOptions) rateLimit() (qps float32, burst int) {
	return completeRateLimit(c.QPS, c.Burst, defaultCapacityQPS, defaultCapacityBurst)
}

func (o *Options) validateCapacity(errs *flagErrors) {
	c := o.Capacity
	positive(errs, "capacity-threads", c.Threads)
	positive(errs, "capacity-poll-interval", c.PollInterval)
	errs.addIf(c.QPS < 0, "--kube-api-capacity-qps=%v: must not be negative; for no separate limit, omit it and --kube-api-capacity-burst", c.QPS)
	errs.addIf(c.Burst < 0, "--kube-api-capacity-burst=%d: must not be negative; for no separate limit, omit it and --kube-api-capacity-qps", c.Burst)
	errs.addIf(c.OwnerLevel < -1, "--capacity-ownerref-level=%d: use 0, 1, 2 and so on, or -1 for no owner", c.OwnerLevel)
}

// newCapacity returns the CSIStorageCapacity controller, or nil if it is disabled. If the driver lacks
// GET_CAPACITY, the controller only reports the effect on the scheduler.
func newCapacity(ctx context.Context, d deps, segments capacity.Segments, managedBy string) (*capacity.Controller, error) {
	o := d.opts
	switch {
	case !o.Capacity.Enabled:
		return nil, nil
	case !d.builtFor.capacity:
		klog.FromContext(ctx).Error(nil, "--enable-capacity cannot work: the driver does not have GET_CAPACITY. Remove the flag, and set storageCapacity of the CSIDriver to false, or the scheduler starts no pod with a new volume", "driver", d.driver.Name())
		if d.node != nil {
			return nil, nil // one event for each node is too many
		}
		return capacity.NewUnsupported(capacity.Config{DriverName: d.driver.Name(), Client: d.clients.Work, Timeout: o.provisionerCalls().Timeout}, d.recorder)
	}

	// The objects must be in their owner's namespace, wherever the leases are. external-provisioner
	// reads NAMESPACE.
	d.namespace = cmp.Or(os.Getenv("NAMESPACE"), ownNamespace(), d.namespace)
	owner, err := capacityOwner(ctx, d)
	var awaitOwner func(context.Context) (*metav1.OwnerReference, error)
	var usage *UsageError
	switch {
	case errors.As(err, &usage), apierrors.IsNotFound(err):
		return nil, err
	case err != nil:
		// Retry: the permission may yet be granted, or the API server may be starting.
		awaitOwner = func(ctx context.Context) (*metav1.OwnerReference, error) { return capacityOwner(ctx, d) }
	}

	calls := o.provisionerCalls()
	cfg := capacity.Config{
		DriverName: d.driver.Name(), ManagedBy: managedBy, Namespace: d.namespace, Owner: owner, AwaitOwner: awaitOwner,
		Driver: d.driver, Segments: segments, Client: d.clients.Capacity, Classes: d.shared.Storage().V1().StorageClasses(),
		ImmediateBinding: o.Capacity.ImmediateBinding, Threads: o.Capacity.Threads, PollInterval: o.Capacity.PollInterval,
		Timeout: calls.Timeout, RetryIntervalStart: calls.RetryIntervalStart, RetryIntervalMax: calls.RetryIntervalMax,
		IsLeader: d.leader.IsLeader, Registry: d.registry,
	}

	reporter, err := capacity.NewReporter(cfg, d.recorder)
	if err != nil {
		return nil, err
	}
	cfg.Report = reporter.Report
	return capacity.New(cfg)
}

// capacityOwner finds the owner of the CSIStorageCapacity objects.
func capacityOwner(ctx context.Context, d deps) (*metav1.OwnerReference, error) {
	level := d.opts.Capacity.OwnerLevel
	if level < 0 {
		return nil, nil
	}

	pod := os.Getenv("POD_NAME")
	if pod == "" {
		return nil, &UsageError{fmt.Errorf("--capacity-ownerref-level=%d needs the environment variable POD_NAME: set it from metadata.name, or use -1", level)}
	}

	owner, err := capacity.FindOwner(ctx, d.clients.Work, d.namespace, pod, level)
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w; allow get of pods, and above level 1 of replicasets, deployments, statefulsets and daemonsets, in namespace %s", err, d.namespace)
	}
	if err != nil {
		return nil, fmt.Errorf("finding the owner of CSIStorageCapacity objects: %w", err)
	}
	return owner, nil
}
