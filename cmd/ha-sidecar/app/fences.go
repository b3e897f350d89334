package app

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/failover"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// fenceTable lists the kinds of fence, the gentlest first. All that app knows of one is in the file of its name.
var fenceTable = []*fenceKind{
	unpublishFence,
	detachFence,
	networkFence,
	addonsFence,
	powerFence,
}

// noFence is the kind of a process without a fence.
var noFence = &fenceKind{name: coverage.NoFence}

// fenceKind is a row of fenceTable. name, scope and build are required. The name of a storage fence is a classfence.Kind.
//
// A storage fence runs beside a driver, where --fence selects it, unless it is declared. A machine fence is a controller
// of ha-sidecar cluster, and has its own flags for that.
type fenceKind struct {
	name  string
	scope volume.FenceScope
	build func(deps, *controllers) (fence, error)
	// declared marks a storage fence of ha-sidecar cluster, which a StorageClass selects. Its build may use
	// controllers.classes.
	declared bool
	// hasPeers is true if the ha-sidecars of several drivers fence a node together, for a pod with volumes of each.
	hasPeers bool
	// timeout is how long the fence may take to answer before the move escalates to the power fence.
	timeout time.Duration
	// reaches returns why the fence cannot cut a node off from a volume, or nil if it can.
	reaches func(*v1.Node, *v1.CSIPersistentVolumeSource) error

	addFlags func(*Options, *pflag.FlagSet)
	// validate also runs if the fence is not selected.
	validate   func(*Options, *flagErrors)
	capability *fenceCapability
	// command returns a subcommand of ha-sidecar.
	command func() *cobra.Command
	// rights are checked by ha-sidecar status.
	rights []permissions.Right
	// driverRights returns the rights on objects that are named after the driver. It may be nil.
	driverRights func(driver string) []permissions.Right

	// selected reports whether the flags turn on a machine fence. Each machine fence needs it.
	selected func(*Options) bool
	// notInSidecar is the error for a --fence that names a machine fence. Each machine fence needs it.
	notInSidecar string
}

// fenceCapability is what a fence needs of the driver. The process runs without it too, since volumes must still be attached.
type fenceCapability struct {
	name string
	// addFlags and configure make the driver's client ask for it.
	addFlags  func(*Options, *pflag.FlagSet)
	configure func(*Options, *csiclient.Config)
	isIn      func(csiclient.Capabilities) bool
	// missing is the message if the driver lacks the capability, and remedy is what a user does about that.
	missing, remedy string
}

func (c *fenceCapability) explain() string { return c.missing + ": " + c.remedy }

// fence is a fence that was built. A storage fence needs fencer, and all else is optional.
type fence struct {
	// kind is set by buildInto.
	kind   *fenceKind
	fencer hacontroller.Fencer
	run    func(context.Context) error
	// tasks run beside run.
	tasks []task
	// reaches replaces fenceKind.reaches, unless it is nil.
	reaches func(*v1.Node, *v1.CSIPersistentVolumeSource) error
	// accepts returns why the fence may not be used for a VolumeAttachment, or nil if it may.
	accepts func(*storagev1.VolumeAttachment) error
	// lasts returns why the fence of a VolumeAttachment might be undone later, or nil.
	lasts func(*storagev1.VolumeAttachment) error
	// acknowledged reports whether the storage has confirmed the fence of a VolumeAttachment.
	acknowledged func(*storagev1.VolumeAttachment) bool
	// cutOffNodes returns the nodes with a network fence, and whether the storage has acknowledged it.
	cutOffNodes func() map[string]bool
	// knowsAllAddresses reports whether a network fence would block every address of a node.
	knowsAllAddresses func(node string) bool
	// needRebootTest returns the nodes whose power devices only a reboot can prove.
	needRebootTest func() []string
	// obstacles returns, by node, why the fence may not be used there.
	obstacles func(nodes []string) map[string]string
	// remedies returns, by node, how to remove those obstacles. A fence has both functions, or neither.
	remedies func(obstacles map[string]string) map[string]string
	// stopErasesDisks reports whether a stop of a node's machine would erase its own disks.
	stopErasesDisks func(*v1.Node) bool
	// canRead returns a function that reports whether the fence can read the power state of a node's machine.
	canRead func() func(node string) bool
	// destroyed returns the deleted Nodes whose machines can never run again.
	destroyed func() []string
	// problems, waits and caveats add what only the fence knows to ha-sidecar status.
	problems func() []status.Problem
	waits    func() []status.Wait
	caveats  func() move.Check
}

// controller is the fence's name in logs and among the controllers.
func (k *fenceKind) controller() string { return k.name + "fence" }

func (k *fenceKind) isMachineFence() bool { return k.scope == volume.ScopeMachine }

func (k *fenceKind) isStorageFence() bool { return k != noFence && !k.isMachineFence() }

func (k *fenceKind) worksWith(caps csiclient.Capabilities) bool {
	return k.capability == nil || k.capability.isIn(caps)
}

// buildInto adds k to the fences of the process.
func (k *fenceKind) buildInto(d deps, c *controllers) ([]task, error) {
	f, err := k.build(d, c)
	if err != nil {
		return nil, err
	}

	f.kind = k
	c.fences = append(c.fences, f)
	slices.SortStableFunc(c.fences, func(a, b fence) int { return int(a.kind.scope - b.kind.scope) })

	if f.run == nil {
		return nil, nil
	}
	return append(f.tasks, task{name: k.controller(), run: f.run}), nil
}

func sidecarFences() []*fenceKind {
	return slices.DeleteFunc(slices.Clone(fenceTable), func(k *fenceKind) bool { return k.declared || k.isMachineFence() })
}

// storageFences returns those that this kind of process can have.
func (o *Options) storageFences() []*fenceKind {
	if o.Cluster.Enabled {
		return declaredFences()
	}
	return sidecarFences()
}

func machineFences() []*fenceKind {
	return slices.DeleteFunc(slices.Clone(fenceTable), (*fenceKind).isStorageFence)
}

func fenceCapabilities() (capabilities []*fenceCapability) {
	for _, kind := range fenceTable {
		if kind.capability != nil {
			capabilities = append(capabilities, kind.capability)
		}
	}
	return capabilities
}

// fenceControllers returns a controller for each machine fence.
func fenceControllers() (rows []descriptor) {
	for _, kind := range machineFences() {
		build := func(_ context.Context, d deps, c *controllers) ([]task, error) {
			if d.opts.fence() != kind || d.opts.failoverIsOff() {
				return nil, nil
			}
			return kind.buildInto(d, c)
		}
		rows = append(rows, descriptor{name: kind.controller(), needs: needsCluster, build: build, addFlags: kind.addFlags, validate: kind.validate})
	}
	return rows
}

// fenceChoices lists the given values of --fence and then the storage fences, for a sentence.
func fenceChoices(names ...string) string {
	for _, kind := range sidecarFences() {
		names = append(names, kind.name)
	}
	return alternatives(names)
}

// alternatives joins two or more words, as in "a, b or c".
func alternatives(words []string) string {
	last := len(words) - 1
	if last == 0 {
		return words[0]
	}
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

// fence returns the kind that the flags select, or noFence.
func (o *Options) fence() *fenceKind {
	for _, kind := range machineFences() {
		if kind.selected(o) {
			return kind
		}
	}

	for _, kind := range fenceTable {
		if kind.name == o.Failover.Fence && !kind.declared {
			return kind
		}
	}
	return noFence
}

func (o *Options) addStorageFenceFlags(fs *pflag.FlagSet) {
	for _, kind := range o.storageFences() {
		if kind.addFlags != nil {
			kind.addFlags(o, fs)
		}
	}
}

func (o *Options) validateFences(errs *flagErrors) {
	for _, kind := range o.storageFences() {
		if kind.validate != nil {
			kind.validate(o, errs)
		}
	}

	err := o.checkFenceChoice()
	errs.addIf(err != nil, "%w", err)
}

// checkFenceChoice fails if this kind of process cannot have the selected fence.
func (o *Options) checkFenceChoice() error {
	switch kind := o.fence(); {
	case kind == noFence && o.Failover.Fence != noFence.name:
		return fmt.Errorf("--fence=%s: must be %s", o.Failover.Fence, fenceChoices(noFence.name))
	case kind.isMachineFence() && !o.Cluster.Enabled:
		return fmt.Errorf("--fence=%s: %s", kind.name, kind.notInSidecar)
	case kind.isStorageFence() && o.Cluster.Enabled:
		return fmt.Errorf("the fence %s cannot serve several drivers", kind.name)
	}
	return nil
}

// usableFence is the selected kind, or noFence if the driver lacks its capability.
func (d deps) usableFence() *fenceKind {
	if d.builtFor.lacksFence {
		return noFence
	}
	return d.opts.fence()
}

// fenceOffers implements failover.Fences. A sidecar without the attacher builds no fence, but observes as if it had.
type fenceOffers struct {
	own   *fenceKind
	built *controllers
	// others is nil beside a driver.
	others     *coverage.Leases
	csiDrivers cache.Store
}

func newFenceOffers(d deps, c *controllers) (failover.Fences, error) {
	// A caller of Run need not have validated the options.
	if err := d.opts.checkFenceChoice(); err != nil {
		return nil, err
	}

	own := d.usableFence()
	if own.isMachineFence() && len(c.fences) == 0 {
		return nil, fmt.Errorf("no %s fence", own.name)
	}
	return fenceOffers{own: own, built: c, others: d.others, csiDrivers: d.shared.Storage().V1().CSIDrivers().Informer().GetStore()}, nil
}

// Offers returns the fences of sidecars, and then those of this process.
func (f fenceOffers) Offers(nodes []string) (offers []volume.FenceOffer) {
	if f.others != nil {
		for _, driver := range slices.Sorted(slices.Values(f.csiDrivers.ListKeys())) {
			if offer, ok := f.others.Offer(driver); ok {
				offers = append(offers, offer)
			}
		}
	}

	own := f.built.fencesInUse()
	if len(own) == 0 && f.own != noFence {
		own = []fence{{kind: f.own}}
	}

	for _, built := range own {
		offers = append(offers, f.built.offerOf(built, nodes))
	}
	return offers
}
