package app

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/capacity"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/csiprovisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/journal"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/source"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// ProvisionerOptions configure the provisioner. Names and defaults are external-provisioner's.
type ProvisionerOptions struct {
	Timeout            time.Duration
	WorkerThreads      int
	RetryIntervalStart time.Duration
	RetryIntervalMax   time.Duration

	DefaultFSType string

	StrictTopology              bool
	ImmediateTopology           bool
	ExtraCreateMetadata         bool
	ControllerPublishReadOnly   bool
	PreventVolumeModeConversion bool
	VolumeNamePrefix            string
	VolumeNameUUIDLength        int
	CloningProtectionThreads    int
	SnapshotOrphanSweepInterval time.Duration
}

func (o *Options) addProvisionerFlags(fs *pflag.FlagSet) {
	p := &o.Provisioner
	fs.BoolVar(&p.StrictTopology, "strict-topology", p.StrictTopology, "with delayed binding, allow only the selected node's topology")
	fs.BoolVar(&p.ImmediateTopology, "immediate-topology", p.ImmediateTopology, "with immediate binding, send the cluster's topology to the driver")
	fs.BoolVar(&p.ExtraCreateMetadata, "extra-create-metadata", p.ExtraCreateMetadata, "add the objects' names to the parameters of volumes and snapshots")
	fs.BoolVar(&p.ControllerPublishReadOnly, "controller-publish-readonly", p.ControllerPublishReadOnly, "mark PersistentVolumes with only ReadOnlyMany as read-only")
	fs.BoolVar(&p.PreventVolumeModeConversion, "prevent-volume-mode-conversion", p.PreventVolumeModeConversion, "require a claim to have its snapshot's volume mode")
	fs.StringVar(&p.VolumeNamePrefix, "volume-name-prefix", p.VolumeNamePrefix, "prefix of volume names; never change it while claims are pending")
	fs.IntVar(&p.VolumeNameUUIDLength, "volume-name-uuid-length", p.VolumeNameUUIDLength, "digits of the claim's UID in volume names: 8 to 32, or -1 for all")
	fs.IntVar(&p.CloningProtectionThreads, "cloning-protection-threads", p.CloningProtectionThreads, "workers for the finalizers of data sources")
	fs.DurationVar(&p.SnapshotOrphanSweepInterval, "snapshot-orphan-sweep-interval", p.SnapshotOrphanSweepInterval, "time between sweeps for leftover VolumeSnapshot finalizers; 0: never")
	fs.StringVar(&p.DefaultFSType, "provisioner-default-fstype", p.DefaultFSType, "overrides --default-fstype")
	addOverrideFlags(fs, controllerProvisioner, &p.WorkerThreads, &p.Timeout, &p.RetryIntervalStart, &p.RetryIntervalMax)
}

func (o *Options) validateProvisioner(errs *flagErrors) {
	p := o.Provisioner
	o.validateOverrides(errs, controllerProvisioner, p.calls())
	notNegative(errs, "snapshot-orphan-sweep-interval", p.SnapshotOrphanSweepInterval)
	positive(errs, "cloning-protection-threads", p.CloningProtectionThreads)
	errs.addFirst(validation.IsDNS1123Subdomain(p.VolumeNamePrefix+"-0"), "--volume-name-prefix=%s: cannot begin the name of a PersistentVolume", p.VolumeNamePrefix)
	n := p.VolumeNameUUIDLength
	errs.addIf(!isUUIDLength(n), "--volume-name-uuid-length=%d: use 8 to 32, or -1 for the whole UID: with fewer digits two claims could get the same volume", n)
	o.validateCapacity(errs)
	o.validateNodeDeployment(errs)
}

// defaultProvisionerThreads is external-provisioner's default.
const defaultProvisionerThreads = 100

func (o *Options) provisionerCalls() callOptions {
	common := o.calls()
	if !o.given("worker-threads") {
		common.WorkerThreads = defaultProvisionerThreads
	}
	return o.Provisioner.calls().inherit(common)
}

// provisioning is the provision controller with its supporting components.
type provisioning struct {
	controller *provisioner.ProvisionController
	csi        *csiprovisioner.Provisioner
	journal    *journal.Journal
	protection *source.Protection
	capacity   *capacity.Controller // nil if disabled
}

// run returns when the controller stops or a component fails. The components outlive the
// controller's drain, so that the journal records the last results.
func (p *provisioning) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	supporting, stop := context.WithCancel(ctx)

	group.Go(func() error { return p.journal.Run(supporting) })
	group.Go(func() error { return p.protection.Run(supporting) })
	if p.capacity != nil {
		group.Go(func() error { return p.capacity.Run(supporting) })
	}

	group.Go(func() error {
		defer stop()
		return p.controller.RunContext(ctx)
	})
	return group.Wait()
}

// refreshCapacity is called when a volume or its snapshots take more or less space.
func (p *provisioning) refreshCapacity(pv *v1.PersistentVolume) {
	if p.capacity != nil {
		p.capacity.Refresh(pv.Spec.StorageClassName, pv.Spec.NodeAffinity)
	}
}

func buildProvisioner(ctx context.Context, d deps, c *controllers) ([]task, error) {
	o := &d.opts.Provisioner
	calls := d.opts.provisionerCalls()
	p := &provisioning{}

	scope, err := newScope(d, p)
	if err != nil {
		return nil, err
	}
	if err := p.buildComponents(ctx, d, scope); err != nil {
		return nil, err
	}

	options := []provisioner.Option{
		provisioner.WithInformerFactory(d.shared),
		provisioner.WithEventRecorder(events.Route(d.recorder, d.bulkEvents, provisioner.ReasonProvisioned)),
		provisioner.WithRegistry(d.registry),
		provisioner.WithWorkers(calls.WorkerThreads),
		provisioner.WithTimeout(calls.Timeout),
		provisioner.WithRetryInterval(calls.RetryIntervalStart, calls.RetryIntervalMax),
		provisioner.WithoutRetryLimit(),
		provisioner.WithAdditionalNames(p.csi.AdditionalNames()...),
		provisioner.WithTranslation(p.csi.CSIVolume),
		provisioner.WithSynced(scope.segments.HasSynced),
		provisioner.WithOnChange(p.refreshCapacity),
		provisioner.WithVolumeName(volumeNamer(o.VolumeNamePrefix, o.VolumeNameUUIDLength)),
	}
	if d.builtFor.attachable {
		// Without this check, a volume could be deleted while it is still attached. The attacher is built later, but before
		// anything runs.
		mayBeAttached := func(h volume.Handle) bool { return c.attacher != nil && c.attacher.Holds(h) }
		options = append(options, provisioner.WithVolumeAttachments(mayBeAttached))
	}

	p.controller = provisioner.NewProvisionController(d.clients.Work, 0, d.driver.Name(), p.csi, "", true, 0, options...)
	c.provisioner = p
	return []task{{name: controllerProvisioner, run: p.run, drain: p.controller.Drain}}, nil
}

// buildComponents creates everything but the controller. p.csi comes last, so the others reach it
// through closures.
func (p *provisioning) buildComponents(ctx context.Context, d deps, scope *scope) (err error) {
	o := &d.opts.Provisioner
	calls := d.opts.provisionerCalls()
	timeout := calls.Timeout

	p.journal, err = journal.New(journal.Config{
		Client: d.clients.Work, Namespace: d.namespace, Name: scope.journal, Timeout: timeout, Outlast: timeout,
		Found: func(ctx context.Context, records map[string]string) { p.csi.Found(ctx, records) },
	})
	if err != nil {
		return err
	}

	can := func(t csi.ControllerServiceCapability_RPC_Type) func() bool {
		return func() bool { return d.driver.Capabilities().Has(t) }
	}
	sources, err := source.New(source.Config{
		Dynamic: d.clients.Dynamic, Timeout: timeout, AllowVolumeModeConversion: !o.PreventVolumeModeConversion,
		CrossNamespace: d.opts.Upstream.gate(gateCrossNamespace),
		CanSnapshot:    can(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT), CanClone: can(csi.ControllerServiceCapability_RPC_CLONE_VOLUME),
	})
	if err != nil {
		return err
	}

	p.protection, err = source.NewProtection(source.ProtectionConfig{
		DriverName: d.driver.Name(), Dynamic: d.clients.Dynamic, Timeout: timeout,
		Claims: d.shared.Core().V1().PersistentVolumeClaims(), Volumes: d.shared.Core().V1().PersistentVolumes(),
		InUse: func(ref source.Ref) bool { return p.csi.Needs(ref) }, Elsewhere: scope.elsewhere, Near: scope.owns,
		Recorder: d.recorder, IsLeader: d.leader.IsLeader, Threads: o.CloningProtectionThreads, SweepInterval: o.SnapshotOrphanSweepInterval,
		RetryIntervalStart: calls.RetryIntervalStart, RetryIntervalMax: calls.RetryIntervalMax,
	})
	if err != nil {
		return err
	}

	p.capacity, err = newCapacity(ctx, d, scope.segments, scope.managedBy)
	if err != nil {
		return err
	}

	p.csi, err = csiprovisioner.New(csiprovisioner.Config{
		DriverName: d.driver.Name(), Driver: d.driver, Order: d.order, Client: d.clients.Work, Recorder: d.recorder,
		Capabilities: func() csiprovisioner.Capabilities { return d.opts.provisionCapabilities(d.driver.Capabilities()) },
		Classes:      d.shared.Storage().V1().StorageClasses().Lister(),
		Journal:      p.journal, Topology: scope.requirements, Sources: sources, Protection: p.protection,
		Registry: d.registry, Timeout: timeout, HoldOff: max(timeout, d.opts.Failover.Policy.HoldOff),
		GiveUpAfter:         giveUpAfter * calls.RetryIntervalMax,
		DefaultFSType:       cmp.Or(o.DefaultFSType, d.opts.Attacher.DefaultFSType),
		VolumeName:          volumeNamer(o.VolumeNamePrefix, o.VolumeNameUUIDLength),
		ExtraCreateMetadata: o.ExtraCreateMetadata, PublishReadOnly: o.ControllerPublishReadOnly,
		Identity: identity(d), Share: scope.share, Owns: scope.owns, Mine: scope.mine,
	})
	return err
}

// giveUpAfter is csiprovisioner.Config.GiveUpAfter in multiples of --retry-interval-max.
const giveUpAfter = 6

// identity is written into each volume; the form is external-provisioner's.
func identity(d deps) string {
	return fmt.Sprintf("%d-%d-%s", d.started.UnixMilli(), rand.IntN(10000), d.driver.Name())
}

// journalName is the name prefix of the journal's ConfigMaps.
func journalName(driver string) string {
	return leader.SanitizeName("ha-sidecar-journal-" + strings.ToLower(driver))
}

// volumeNamer names a volume after its claim's UID.
func volumeNamer(prefix string, length int) func(*v1.PersistentVolumeClaim) string {
	return func(claim *v1.PersistentVolumeClaim) string { return uidNamer(prefix, length)(claim.UID) }
}

// uidNamer appends the first digits of a UID to a prefix. A negative length keeps the whole UID.
func uidNamer(prefix string, length int) func(types.UID) string {
	return func(uid types.UID) string {
		if length < 0 {
			return prefix + "-" + string(uid)
		}
		digits := strings.ReplaceAll(string(uid), "-", "")
		return prefix + "-" + digits[:min(length, len(digits))]
	}
}

// provisionCapabilities selects the capabilities that the provisioner needs.
func (o *Options) provisionCapabilities(caps csiclient.Capabilities) csiprovisioner.Capabilities {
	return csiprovisioner.Capabilities{
		CreateDelete:          caps.Has(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME),
		Topology:              hasTopology(caps, o),
		Modify:                caps.Has(csi.ControllerServiceCapability_RPC_MODIFY_VOLUME),
		NoAttributes:          !o.Upstream.gate(gateAttributesClass),
		SingleNodeMultiWriter: caps.Has(csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER),
	}
}

// maxListed limits each list of the provisioner's page to its oldest entries. After an outage there may
// be thousands.
const maxListed = 200

// provisionerPage shows the provisioner's unfinished operations. It omits requests and parameters,
// which may contain secrets.
type provisionerPage struct {
	Journal journal.Status `json:"journal"`
	// Begun are the records of the journal.
	Begun        []csiprovisioner.Progress `json:"begun"`
	BegunLeftOut int                       `json:"begunLeftOut,omitempty"`
	// Pending are the claims in progress, including deleted ones.
	Pending        []provisioner.Pending `json:"pending"`
	PendingLeftOut int                   `json:"pendingLeftOut,omitempty"`
}

// showProvisioner shows all claims, or with ?claim=NAMESPACE/NAME only that one.
func showProvisioner(c *controllers, r *http.Request) (any, error) {
	p := c.provisioner
	if p == nil {
		return nil, errDisabled
	}

	claim := r.URL.Query().Get("claim")
	page := provisionerPage{Journal: p.journal.Status()}
	page.Begun, page.BegunLeftOut = atMost(p.csi.Progress(), func(b csiprovisioner.Progress) bool { return claim == "" || b.Claim == claim })
	page.Pending, page.PendingLeftOut = atMost(p.controller.Pending(), func(b provisioner.Pending) bool { return claim == "" || b.Claim == claim })
	return page, nil
}

// atMost returns the first maxListed wanted elements, and how many more there are.
func atMost[T any](all []T, wanted func(T) bool) (kept []T, leftOut int) {
	kept = []T{}
	for _, one := range all {
		if !wanted(one) {
			continue
		}

		if len(kept) < maxListed {
			kept = append(kept, one)
		} else {
			leftOut++
		}
	}
	return kept, leftOut
}
