package app

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/pkg/attach"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// AttacherOptions configure the attacher.
type AttacherOptions struct {
	Timeout            time.Duration
	WorkerThreads      int
	RetryIntervalStart time.Duration
	RetryIntervalMax   time.Duration

	DefaultFSType     string
	ReconcileSync     time.Duration
	Resync            time.Duration
	MaxEntries        int
	DetachOrphans     bool
	ManualDetachDelay time.Duration

	// OwnFSType overrides DefaultFSType, which the provisioner uses too.
	OwnFSType string
}

func (o *Options) addAttacherFlags(fs *pflag.FlagSet) {
	a := &o.Attacher
	fs.DurationVar(&a.ReconcileSync, "reconcile-sync", a.ReconcileSync, "time between checks of the driver's published volumes; 0: never")
	fs.DurationVar(&a.Resync, "resync", a.Resync, "time between comparisons of actual and desired state; 0: never")
	fs.BoolVar(&a.DetachOrphans, "detach-orphans", a.DetachOrphans, "detach volumes that are published without a VolumeAttachment")
	fs.DurationVar(&a.ManualDetachDelay, "manual-detach-delay", a.ManualDetachDelay, "longest delay of a manual detach of a volume in use")
	fs.StringVar(&a.OwnFSType, "attacher-default-fstype", a.OwnFSType, "overrides --default-fstype")
	addOverrideFlags(fs, controllerAttacher, &a.WorkerThreads, &a.Timeout, &a.RetryIntervalStart, &a.RetryIntervalMax)
}

func (o *Options) validateAttacher(errs *flagErrors) {
	a := o.Attacher
	o.validateOverrides(errs, controllerAttacher, a.calls())
	notNegative(errs, "manual-detach-delay", a.ManualDetachDelay)
	errs.addIf(a.ReconcileSync != 0 && a.ReconcileSync < time.Second, "--reconcile-sync=%v: at least 1s, or 0 for never", a.ReconcileSync)
	errs.addIf(a.Resync != 0 && a.Resync < time.Second, "--resync=%v: at least 1s, or 0 for never", a.Resync)
	errs.addIf(a.DetachOrphans && a.ReconcileSync == 0, "--detach-orphans needs --reconcile-sync, which finds the orphans")
}

func (o *Options) attacherCalls() callOptions { return o.Attacher.calls().inherit(o.calls()) }

// attachHoldOff is how long a call of the previous leader may still take effect. That leader's
// --timeout is unknown and may have been longer than ours; --hold-off covers that case.
func (o *Options) attachHoldOff() time.Duration {
	return max(o.attacherCalls().Timeout, o.Failover.Policy.HoldOff)
}

func buildAttacher(_ context.Context, d deps, c *controllers) ([]task, error) {
	o := d.opts
	calls := d.opts.attacherCalls()
	var evidence attach.Evidence
	if o.Attacher.ReconcileSync > 0 {
		evidence = d.driver
	}

	attacher, err := attach.New(attach.Config{
		DriverName: d.driver.Name(), Driver: d.driver, Order: d.order,
		Capabilities: func() attach.Capabilities {
			return publishCapabilities(d.driver.Capabilities(), d.opts.Attacher.DetachOrphans)
		},
		Trivial:  !d.builtFor.attachable,
		Evidence: evidence, EvidenceInterval: o.Attacher.ReconcileSync, DetachOrphans: o.Attacher.DetachOrphans,
		ResyncInterval: o.Attacher.Resync, ManualDetachDelay: o.Attacher.ManualDetachDelay,
		DefaultFSType: cmp.Or(o.Attacher.OwnFSType, o.Attacher.DefaultFSType),
		Client:        d.clients.Work, Informers: d.shared, Recorder: d.recorder, Registry: d.registry,
		Clock: clock.RealClock{}, IsLeader: d.leader.IsLeader, Settled: d.leader.Settled,
		Workers: calls.WorkerThreads, Timeout: calls.Timeout, HoldOff: o.attachHoldOff(),
		RetryIntervalStart: calls.RetryIntervalStart, RetryIntervalMax: calls.RetryIntervalMax,
		AwaitsHold: func(node *v1.Node) bool { return c.mover != nil && c.mover.AwaitsHold(node) },
		Released: func(h volume.Handle) {
			if c.provisioner != nil {
				c.provisioner.controller.Released(h)
			}
		},
	})
	if err != nil {
		return nil, err
	}

	c.attacher = attacher
	run := func(ctx context.Context) error {
		// A Node may have lost its hold while no leader ran, and must get no volume before that is known.
		if c.mover != nil {
			c.mover.LoadHolds(ctx)
		}
		return attacher.Run(ctx)
	}
	return []task{{name: controllerAttacher, run: run, drain: attacher.Drain}}, nil
}

// publishCapabilities selects the capabilities that the attacher needs.
func publishCapabilities(caps csiclient.Capabilities, detachOrphans bool) attach.Capabilities {
	// external-attacher does not ask for one volume at a time.
	mayAsk := caps.Has(csi.ControllerServiceCapability_RPC_LIST_VOLUMES) || detachOrphans
	return attach.Capabilities{
		PublishReadOnly:       caps.Has(csi.ControllerServiceCapability_RPC_PUBLISH_READONLY),
		SingleNodeMultiWriter: caps.Has(csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER),
		TellsPublished:        caps.TellsPublished() && mayAsk,
	}
}

// showAttach lists the volumes that are or may be attached. With ?volume=HANDLE it shows whether that
// one is.
func showAttach(c *controllers, r *http.Request) (any, error) {
	if c.attacher == nil {
		return nil, errDisabled
	}

	handle := volume.Handle(r.URL.Query().Get("volume"))
	if handle == "" {
		return c.attacher.Volumes(), nil
	}
	return struct {
		Volume volume.Handle `json:"volume"`
		Holds  bool          `json:"holds"`
	}{handle, c.attacher.Holds(handle)}, nil
}
