package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// buildDeclaredFences builds every kind, since a StorageClass can declare one at any time.
func buildDeclaredFences(d deps, c *controllers) ([]task, error) {
	flag, err := classfence.ParseFlag(d.opts.Cluster.ClassFences)
	if err != nil {
		return nil, fmt.Errorf("reading --class-fences: %w", err)
	}

	c.classes = classfence.New(classfence.Config{Flag: flag, Drivers: d.drivers, Informers: d.shared, Recorder: d.recorder})
	c.testResults, err = d.newTestResults(c.classes, "", nil)
	if err != nil {
		return nil, err
	}

	tasks := []task{{name: "classfence", run: c.classes.Run}, {name: "fenceproof", run: c.testResults.Run}}
	for _, kind := range d.opts.storageFences() {
		more, err := kind.buildInto(d, c)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, more...)
	}
	return tasks, nil
}

// buildSidecarFence builds the one kind that --fence declares for all volumes of the driver.
func buildSidecarFence(d deps, c *controllers, kind *fenceKind) ([]task, error) {
	tasks, err := kind.buildInto(d, c)
	if err != nil {
		return nil, err
	}

	var knowsAllAddresses func(node string) bool
	if c.network != nil {
		knowsAllAddresses = c.network.KnowsAllAddresses
	}

	classes := classfence.New(classfence.Config{Drivers: d.drivers, Informers: d.shared})
	c.testResults, err = d.newTestResults(classes, classfence.Kind(kind.name), knowsAllAddresses)
	if err != nil {
		return nil, err
	}
	return append(tasks, task{name: "fenceproof", run: c.testResults.Run}), nil
}

// newTestResults creates the reader of the results of fence test. sidecar is the fence beside a driver, or "".
func (d deps) newTestResults(classes *classfence.Classes, sidecar classfence.Kind, knowsAllAddresses func(node string) bool) (*classfence.Proofs, error) {
	return classfence.NewProofs(classfence.ProofsConfig{
		Classes: classes, Drivers: d.drivers, Informers: d.shared, Client: d.ownConfigMaps(),
		Sidecar: sidecar, RequireProof: d.opts.Failover.RequireProof, KnowsAllAddresses: knowsAllAddresses,
	})
}

// ownConfigMaps returns the client for the ConfigMaps of ha-sidecar's namespace.
func (d deps) ownConfigMaps() coreclient.ConfigMapInterface {
	return d.clients.Work.CoreV1().ConfigMaps(cmp.Or(d.namespace, metav1.NamespaceDefault))
}

// accepts returns the check of whether a fence may be used for a VolumeAttachment. Both the results of fence test and
// the fence's own conditions must allow it.
func (c *controllers) accepts(f fence) func(*storagev1.VolumeAttachment) error {
	if c.testResults == nil || !f.kind.isStorageFence() {
		return f.Accepts
	}
	if f.Accepts == nil {
		return c.testResults.Accepts
	}
	return func(va *storagev1.VolumeAttachment) error { return cmp.Or(c.testResults.Accepts(va), f.Accepts(va)) }
}

// afterTestResults makes tasks wait until the leader has tried to read the results of fence test. Otherwise it
// would plan as if it had no storage fence.
func (c *controllers) afterTestResults(tasks []task) []task {
	if c.testResults == nil {
		return tasks
	}

	for i, t := range tasks {
		tasks[i].run = func(ctx context.Context) error {
			c.testResults.AwaitFirstRead(ctx)
			return t.run(ctx)
		}
	}
	return tasks
}

// fencesInUse returns the fences that were built, without those that no StorageClass declares.
func (c *controllers) fencesInUse() []fence {
	return slices.DeleteFunc(slices.Clone(c.fences), func(f fence) bool {
		return f.Covers != nil && len(c.classes.Using(classfence.Kind(f.Name))) == 0
	})
}

// offerOf describes a fence to failover and hacontroller, including why it cannot be used on any of the given nodes.
func (c *controllers) offerOf(f fence, nodes []string) volume.FenceOffer {
	offer := f.FenceOffer
	offer.Accepts = c.accepts(f)
	if !f.kind.isMachineFence() || c.power == nil {
		return offer
	}

	offer.Destroyed = c.power.Destroyed()
	if len(nodes) > 0 {
		offer.Obstacles, offer.Remedies = c.power.Obstacles(nodes)
		offer.CanRead = c.power.CanRead()
	}
	return offer
}

// fenceOptions gives the storage fences to hacontroller.
func (c *controllers) fenceOptions() (options []hacontroller.Option) {
	for _, f := range c.fences {
		if !f.kind.isStorageFence() {
			continue
		}

		// The record of a sidecar's fence names none, because it has only one.
		offer := c.offerOf(f, nil)
		if f.Covers == nil {
			offer = volume.FenceOffer{Scope: offer.Scope, Accepts: offer.Accepts}
		}
		options = append(options, hacontroller.WithOfferedFence(offer, f.fencer))

		if f.HasPeers {
			options = append(options, hacontroller.WithPeers())
		}
	}
	return options
}
