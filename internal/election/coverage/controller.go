// Package coverage is how ha-sidecar cluster shares a cluster with the sidecars of drivers.
//
//	leases.go      finds the other ha-sidecars by their Leases
//	trust.go       finds the namespaces in which a Lease can be that of an ha-sidecar
//	statement.go   is the format of the mode and fence that a sidecar states there
//	sidecars.go    says which drivers are left to a sidecar, and which sidecars have a fence
//	controller.go  reports that, and stops a second ha-sidecar cluster
package coverage

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/wait"
	storageinformers "k8s.io/client-go/informers/storage/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Interval is the time between two checks of the leases.
const Interval = 5 * time.Second

// Config configures a Controller. The caller runs the informers.
type Config struct {
	Leases     *Leases
	CSIDrivers storageinformers.CSIDriverInformer
	Drivers    volume.Drivers
	// Named is --drivers, and Mode is --failover-mode.
	Named []string
	Mode  string
	// OwnLease gets the events that concern no driver.
	OwnLease *v1.ObjectReference
	Recorder record.EventRecorder
}

// Controller reports which ha-sidecar moves the pods of each driver.
type Controller struct {
	cfg        Config
	csiDrivers storagelisters.CSIDriverLister
	reported   events.Dedup[string, string]
	warned     events.Dedup[string, string]
}

// New requests the informer of CSIDrivers.
func New(cfg Config) *Controller { return &Controller{cfg: cfg, csiDrivers: cfg.CSIDrivers.Lister()} }

// Run checks the leases until ctx ends. It fails if the cluster has an older ha-sidecar cluster.
func (c *Controller) Run(ctx context.Context) error {
	leases, namespace := c.cfg.Leases, c.cfg.OwnLease.Namespace
	cache.WaitForCacheSync(ctx.Done(), c.cfg.CSIDrivers.Informer().HasSynced, leases.informer.HasSynced)
	markChecked := sync.OnceFunc(func() { close(leases.checked) })
	err := wait.PollUntilContextCancel(ctx, Interval, true, func(ctx context.Context) (bool, error) {
		leases.updateTrust(ctx, namespace)
		c.reportIgnored(ctx)
		all, _ := c.csiDrivers.List(labels.Everything()) // listers do not fail
		c.reportDrivers(ctx, all)
		if err := leases.checkOnlyCluster(namespace); err != nil {
			return false, err
		}

		markChecked()
		return false, nil
	})
	if ctx.Err() != nil {
		return nil //nolint:nilerr // it is that of ctx
	}
	return err
}

func (c *Controller) reportIgnored(ctx context.Context) {
	for _, p := range c.cfg.Leases.Problems() {
		if c.warned.Due(p.Code, p.Message, time.Now()) {
			klog.FromContext(ctx).Info(p.Message)
			c.cfg.Recorder.Event(c.cfg.OwnLease, v1.EventTypeWarning, ReasonLeaseIgnored, p.Message+": "+p.Remedy)
		}
	}
}

func (c *Controller) reportDrivers(ctx context.Context, all []*storagev1.CSIDriver) {
	if ctx.Err() != nil {
		return // the list may be incomplete
	}
	for _, driver := range all {
		if !c.cfg.Drivers.Has(driver.Name) {
			continue // --drivers leaves it out, so neither event would be true
		}

		if sidecars := c.cfg.Leases.sidecarsOf(driver.Name); len(sidecars) > 0 {
			c.report(ctx, driver, v1.EventTypeNormal, ReasonDriverLeftToSidecar,
				"ha-sidecar cluster leaves the pods of this driver to the ha-sidecar beside it, in namespace "+sidecars[0].namespace)
		} else {
			c.report(ctx, driver, v1.EventTypeNormal, ReasonDriverCovered, "ha-sidecar cluster watches the volumes of this driver, with --failover-mode="+c.cfg.Mode)
		}
	}
	for _, name := range Unknown(c.cfg.Named, all) {
		missing := &storagev1.CSIDriver{}
		missing.Name = name
		c.report(ctx, missing, v1.EventTypeWarning, ReasonDriverUnknown,
			"--drivers names this driver, but it has no CSIDriver object. Its pods are moved once it has one; check the name with kubectl get csidrivers")
	}
}

// Unknown returns the names that none of the CSIDrivers has, apart from that for nfs: volumes.
func Unknown(names []string, all []*storagev1.CSIDriver) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return strings.EqualFold(name, kube.NFSDriver) || slices.ContainsFunc(all, func(driver *storagev1.CSIDriver) bool { return strings.EqualFold(driver.Name, name) })
	})
}

func (c *Controller) report(ctx context.Context, driver *storagev1.CSIDriver, eventType, reason, message string) {
	if c.reported.Changed(strings.ToLower(driver.Name), reason+string(driver.UID)) {
		klog.FromContext(ctx).Info(message, "driver", driver.Name)
		c.cfg.Recorder.Event(driver, eventType, reason, message)
	}
}
