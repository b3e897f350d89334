package app

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/resizer"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/feature"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ResizerOptions configure the resizer. Names and defaults are external-resizer's.
type ResizerOptions struct {
	Timeout            time.Duration
	WorkerThreads      int
	RetryIntervalStart time.Duration
	RetryIntervalMax   time.Duration

	// ResizeTimeout and ModifyTimeout are external-resizer's two timeouts, of which the longer one counts.
	ResizeTimeout, ModifyTimeout time.Duration

	HandleInUse         bool
	ExtraModifyMetadata bool
}

func (o *Options) addResizerFlags(fs *pflag.FlagSet) {
	r := &o.Resizer
	fs.BoolVar(&r.HandleInUse, "handle-volume-inuse-error", r.HandleInUse, "delay an offline expansion until the volume is detached")
	fs.BoolVar(&r.ExtraModifyMetadata, "extra-modify-metadata", r.ExtraModifyMetadata, "add the claim's and PersistentVolume's names to a modification")
	addOverrideFlags(fs, controllerResizer, &r.WorkerThreads, &r.Timeout, &r.RetryIntervalStart, &r.RetryIntervalMax)
	fs.Var(gatesFlag(&o.Upstream.ResizerGates), "resizer-feature-gates", "overrides --feature-gates")
	fs.DurationVar(&r.ResizeTimeout, "resize-timeout", r.ResizeTimeout, "default of --resizer-timeout, unless --modify-timeout is longer")
	fs.DurationVar(&r.ModifyTimeout, "modify-timeout", r.ModifyTimeout, "default of --resizer-timeout, unless --resize-timeout is longer")
	fs.IntVar(&r.WorkerThreads, "workers", r.WorkerThreads, "alias of --resizer-worker-threads")
}

func (r *ResizerOptions) calls() callOptions {
	return callOptions{cmp.Or(r.Timeout, max(r.ResizeTimeout, r.ModifyTimeout)), r.WorkerThreads, r.RetryIntervalStart, r.RetryIntervalMax}
}

func (o *Options) validateResizer(errs *flagErrors) {
	o.validateOverrides(errs, controllerResizer, o.Resizer.calls())
	notNegative(errs, "resize-timeout", o.Resizer.ResizeTimeout)
	notNegative(errs, "modify-timeout", o.Resizer.ModifyTimeout)
	validateGates(errs, "resizer-feature-gates", o.Upstream.ResizerGates)
}

// resizerGate reports whether a feature gate is on for the resizer.
func (o *Options) resizerGate(name string) bool {
	if on, err := strconv.ParseBool(o.Upstream.ResizerGates[name]); err == nil {
		return on
	}
	return o.Upstream.gate(name)
}

func (o *Options) resizerCalls() callOptions { return o.Resizer.calls().inherit(o.calls()) }

// The variants of the expansion.
const expandByController, expandOnNode = "controller", "node only"

func buildResizer(_ context.Context, d deps, c *controllers) (_ []task, err error) {
	calls := d.opts.resizerCalls()
	cfg := resizer.Config{
		DriverName: d.driver.Name(), Driver: d.driver, Client: d.clients.Work, Dynamic: d.clients.Dynamic, Informers: d.shared, Order: d.order,
		Recorder: events.Route(d.recorder, d.bulkEvents,
			resizer.ReasonResizing, resizer.ReasonModify, resizer.ReasonResizeSuccessful, resizer.ReasonFileSystemResizeRequired, resizer.ReasonModifySuccessful),
		Workers: calls.WorkerThreads, Timeout: calls.Timeout, RetryIntervalStart: calls.RetryIntervalStart, RetryIntervalMax: calls.RetryIntervalMax,
		IgnoreUse: !d.opts.Resizer.HandleInUse, ExtraModifyMetadata: d.opts.Resizer.ExtraModifyMetadata,
		Capabilities: func() resizer.Capabilities {
			return resizer.Capabilities{SingleNodeMultiWriter: d.driver.Capabilities().Has(csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER)}
		},
	}

	if c.attacher != nil && d.builtFor.attachable {
		cfg.Published = func(h volume.Handle) bool { return c.attacher.Use(h).Published }
		cfg.Moving = func(h volume.Handle) bool { return c.attacher.Use(h).Moving }
	}
	if c.provisioner != nil {
		cfg.Expanded = c.provisioner.refreshCapacity
	}
	cfg.Panics, err = d.countPanics(controllerResizer)
	if err != nil {
		return nil, err
	}

	r, err := resizer.New(cfg)
	if err != nil {
		return nil, err
	}

	expand := func(ctx context.Context, stop <-chan struct{}, variant string) error {
		return r.RunExpansion(ctx, stop, variant == expandOnNode)
	}
	return d.featureTask(c, controllerResizer,
		feature.Feature{Name: "expansion", Check: d.checkExpansion, Run: expand},
		feature.Feature{Name: "modification", Check: d.checkModification, Run: r.RunModification})
}

func (d deps) checkExpansion(ctx context.Context) (feature.Availability, error) {
	if d.driver.Capabilities().Has(csi.ControllerServiceCapability_RPC_EXPAND_VOLUME) {
		return feature.Availability{Variant: expandByController}, nil
	}
	if onNode, err := d.driver.NodeExpands(ctx); !onNode {
		return feature.Availability{Lacks: "the driver does not have EXPAND_VOLUME"}, err
	}
	return feature.Availability{Variant: expandOnNode}, nil
}

func (d deps) checkModification(ctx context.Context) (feature.Availability, error) {
	switch {
	case !d.opts.resizerGate(gateAttributesClass):
		return feature.Availability{Lacks: "the feature gate " + gateAttributesClass + " is false"}, nil
	case !d.driver.Capabilities().Has(csi.ControllerServiceCapability_RPC_MODIFY_VOLUME):
		return feature.Availability{Lacks: "the driver does not have MODIFY_VOLUME"}, nil
	}
	return d.served(ctx, storagev1.GroupName, []string{"v1", "v1beta1"}, "volumeattributesclasses")
}
