package app

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/permissions"
	"github.com/ha-sidecar/ha-sidecar/pkg/csiclient"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// fenceTable lists the kinds of fence, the gentlest first. All that app knows of one is in the file of its name.
var fenceTable = []*fenceKind{detachFence, networkFence, powerFence}

// noFence is the kind of a process without a fence.
var noFence = &fenceKind{name: coverage.NoFence}

// fenceKind is a row of fenceTable. name, scope and one way to build it are required.
type fenceKind struct {
	// name is a classfence.Kind for a storage fence.
	name  string
	scope volume.FenceScope

	// besideDriver builds the fence in a sidecar, where --fence selects it for all volumes. It is nil if no sidecar can have it.
	besideDriver func(deps, *controllers, *fence) error
	// inCluster builds it in ha-sidecar cluster. There, a StorageClass selects a storage fence, and selected says whether
	// the flags turn on a machine fence.
	inCluster func(deps, *controllers, *fence) error
	selected  func(*Options) bool

	// capability is what a sidecar needs of its driver for the fence, or nil.
	capability *fenceCapability
	// rights returns those that ha-sidecar status checks. It may be nil.
	rights func(deps) []permissions.Right

	addFlags func(*Options, *pflag.FlagSet)
	// validate also runs if the fence is not selected.
	validate func(*Options, *flagErrors)
	// command returns a subcommand of ha-sidecar.
	command func() *cobra.Command

	// offer completes what the planner knows of a sidecar's fence even if it is not built. It may be nil.
	offer func(*volume.FenceOffer)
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

// fence is a fence of this process. A storage fence needs fencer, and its builder may leave all else out.
type fence struct {
	kind *fenceKind
	// FenceOffer is what the planner and hacontroller know of it.
	volume.FenceOffer
	fencer hacontroller.Fencer
	tasks  []task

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

// unbuilt returns the fence with what is known of it without building it.
func (k *fenceKind) unbuilt(o *Options) fence {
	f := fence{kind: k, FenceOffer: volume.FenceOffer{Name: k.name, Scope: k.scope}}
	if k.offer != nil && !o.Cluster.Enabled {
		k.offer(&f.FenceOffer)
	}
	return f
}

// buildInto adds k to the fences of the process.
func (k *fenceKind) buildInto(d deps, c *controllers) ([]task, error) {
	f := k.unbuilt(d.opts)
	if d.opts.Cluster.Enabled && k.isStorageFence() {
		f.Covers = c.classes.Covers(classfence.Kind(k.name))
	}

	if err := k.builder(d.opts)(d, c, &f); err != nil {
		return nil, fmt.Errorf("creating the %s fence: %w", k.name, err)
	}

	c.fences = append(c.fences, f)
	slices.SortStableFunc(c.fences, func(a, b fence) int { return int(a.Scope - b.Scope) })
	return f.tasks, nil
}

// builder returns how this kind of process builds the fence, or nil if it cannot have it.
func (k *fenceKind) builder(o *Options) func(deps, *controllers, *fence) error {
	if o.Cluster.Enabled {
		return k.inCluster
	}
	return k.besideDriver
}

// storageFences returns those that this kind of process can have.
func (o *Options) storageFences() []*fenceKind {
	return slices.DeleteFunc(slices.Clone(fenceTable), func(k *fenceKind) bool { return k.isMachineFence() || k.builder(o) == nil })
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
	for _, kind := range new(Options).storageFences() {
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
		if kind.name == o.Failover.Fence {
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
		return fmt.Errorf("--fence=%s: a machine's power has one owner: run ha-sidecar cluster with --power-config, whose taint this sidecar acts on", kind.name)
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

// fenceOffers returns the value of failover.Config.Fences: the fences of sidecars, and then those of this process.
func fenceOffers(d deps, c *controllers) (func(nodes []string) []volume.FenceOffer, error) {
	// A caller of Run need not have validated the options.
	if err := d.opts.checkFenceChoice(); err != nil {
		return nil, err
	}

	selected := d.usableFence()
	if selected.isMachineFence() && len(c.fences) == 0 {
		return nil, fmt.Errorf("no %s fence", selected.name)
	}

	csiDrivers := d.shared.Storage().V1().CSIDrivers().Informer().GetStore()
	return func(nodes []string) (offers []volume.FenceOffer) {
		if d.others != nil {
			for _, driver := range slices.Sorted(slices.Values(csiDrivers.ListKeys())) {
				if offer, ok := d.others.Offer(driver); ok {
					offers = append(offers, offer)
				}
			}
		}

		// A sidecar without the attacher builds no fence, but observes as if it had.
		own := c.fencesInUse()
		if len(own) == 0 && selected != noFence {
			own = []fence{selected.unbuilt(d.opts)}
		}

		for _, f := range own {
			offers = append(offers, c.offerOf(f, nodes))
		}
		return offers
	}, nil
}
