package app

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/failover"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

func (p *process) newDriverClient() (*csiclient.Client, error) {
	o := p.opts
	return csiclient.New(csiclient.Config{
		Address: o.CSIAddress, Timeout: o.longestTimeout(), MaxReceiveBytes: o.CSIMaxReceiveBytes,
		ListEntries: o.Attacher.MaxEntries, NetworkFence: o.Failover.Fence == string(failover.FenceNetwork), AddonsAddress: o.CSIAddonsAddress,
		Metrics: p.calls, Registry: p.registry, Clock: clock.RealClock{},
	})
}

func (o *Options) longestTimeout() time.Duration {
	return max(o.Timeout, o.provisionerCalls().Timeout, o.attacherCalls().Timeout)
}

// connectDriver waits for the driver, but not forever: a container that exits with a reason is easier to
// notice than a silent one. It returns the node of --node-deployment.
func (p *process) connectDriver(ctx context.Context) (*node, error) {
	bounded, cancel := context.WithTimeout(ctx, p.opts.CSIConnectTimeout)
	defer cancel()
	if err := p.driver.Connect(bounded); err != nil {
		return nil, err
	}
	p.calls.SetDriverName(p.driver.Name())
	p.logLimitations(ctx)
	return p.findNode(ctx)
}

// driverFeatures are the capabilities that decide how the controllers are built. If a driver upgrade
// changes them, the old controllers could delete a volume that is still attached.
type driverFeatures struct{ attachable, topology, capacity, networkFence bool }

func featuresOf(driver *csiclient.Client, o *Options) driverFeatures {
	caps := driver.Capabilities()
	return driverFeatures{attachable: attachable(caps), topology: hasTopology(caps, o), capacity: caps.Has(csi.ControllerServiceCapability_RPC_GET_CAPACITY),
		networkFence: caps.NetworkFence()}
}

// errFeaturesChanged ends the process, so that its container restarts.
var errFeaturesChanged = errors.New("the driver's capabilities have changed (PUBLISH_UNPUBLISH_VOLUME, VOLUME_ACCESSIBILITY_CONSTRAINTS, GET_CAPACITY or NETWORK_FENCE); exiting to restart with the new ones")

// watchFeatures returns errFeaturesChanged once the driver's features differ from builtFor, or nil when
// ctx ends.
func watchFeatures(ctx context.Context, driver *csiclient.Client, o *Options, builtFor driverFeatures) error {
	for {
		changed := driver.Changed()
		if featuresOf(driver, o) != builtFor {
			return errFeaturesChanged
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// guarded is the last check before a mutating call to the driver. It refuses the call if the lease has
// expired or the driver's features have changed.
type guarded struct {
	*csiclient.Client
	leader   hacontroller.LeaderElector
	opts     *Options
	builtFor driverFeatures
}

func (g guarded) refuse(method string) error {
	switch {
	case !g.leader.IsLeader():
		return notSent{method, kube.ErrNotLeader}
	case featuresOf(g.Client, g.opts) != g.builtFor:
		return notSent{method, errFeaturesChanged}
	default:
		return nil
	}
}

// ControllerPublish calls the driver while the lease is held.
func (g guarded) ControllerPublish(ctx context.Context, req *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	if err := g.refuse("ControllerPublishVolume"); err != nil {
		return nil, err
	}
	return g.Client.ControllerPublish(ctx, req)
}

// ControllerUnpublish calls the driver while the lease is held.
func (g guarded) ControllerUnpublish(ctx context.Context, req *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	if err := g.refuse("ControllerUnpublishVolume"); err != nil {
		return nil, err
	}
	return g.Client.ControllerUnpublish(ctx, req)
}

// CreateVolume calls the driver while the lease is held.
func (g guarded) CreateVolume(ctx context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if err := g.refuse("CreateVolume"); err != nil {
		return nil, err
	}
	return g.Client.CreateVolume(ctx, req)
}

// DeleteVolume calls the driver while the lease is held.
func (g guarded) DeleteVolume(ctx context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if err := g.refuse("DeleteVolume"); err != nil {
		return nil, err
	}
	return g.Client.DeleteVolume(ctx, req)
}

// FenceNetwork calls the driver while the lease is held.
func (g guarded) FenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error {
	if err := g.refuse("FenceClusterNetwork"); err != nil {
		return err
	}
	return g.Client.FenceNetwork(ctx, cidrs, parameters, secrets)
}

// UnfenceNetwork calls the driver while the lease is held.
func (g guarded) UnfenceNetwork(ctx context.Context, cidrs []string, parameters, secrets map[string]string) error {
	if err := g.refuse("UnfenceClusterNetwork"); err != nil {
		return err
	}
	return g.Client.UnfenceNetwork(ctx, cidrs, parameters, secrets)
}

// notSent is the error of a refused call, which had no effect.
type notSent struct {
	method string
	why    error
}

// Error names the call and the reason.
func (n notSent) Error() string { return fmt.Sprintf("%s: %v", n.method, n.why) }

// Unwrap returns the reason.
func (n notSent) Unwrap() error { return n.why }

// Outcome implements volume.Outcomer.
func (n notSent) Outcome() volume.Outcome { return volume.OutcomeRetry }

// attachable reports whether volumes must be published before a node may use
// them.
func attachable(caps csiclient.Capabilities) bool {
	return caps.Has(csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME)
}

func hasTopology(caps csiclient.Capabilities, o *Options) bool {
	return caps.HasService(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS) && o.Upstream.gate("Topology")
}

// limitations returns log key/value pairs: what each enabled controller does if the driver has no
// controller service.
func limitations(caps csiclient.Capabilities, enabled []string) (list []any) {
	if caps.ControllerService() {
		return nil
	}
	for _, row := range descriptors(enabled) {
		list = append(list, row.name, row.withoutService)
	}
	return list
}

// logLimitations logs what cannot work with this driver, and the likely cause.
func (p *process) logLimitations(ctx context.Context) {
	if p.opts.Failover.Fence == string(failover.FenceNetwork) && !p.driver.Capabilities().NetworkFence() {
		klog.FromContext(ctx).Error(nil, "Pods of failed nodes will not be moved", "driver", p.driver.Name(), "reason", noNetworkFence)
	}
	if timeout := p.opts.longestTimeout(); timeout > p.opts.DrainTimeout {
		klog.FromContext(ctx).Info("A stop may interrupt calls to the driver, which delays the next leader. Raise --drain-timeout and the pod's grace period, or lower --timeout",
			"timeout", timeout, "drainTimeout", p.opts.DrainTimeout)
	}
	if list := limitations(p.driver.Capabilities(), p.enabled); list != nil {
		klog.FromContext(ctx).Info("The driver has no CONTROLLER_SERVICE. If it should have one, set --csi-address to the socket of its controller plugin",
			append([]any{"driver", p.driver.Name()}, list...)...)
	}
}
