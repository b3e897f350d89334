package hacontroller

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Fencer revokes a node's access to volumes.
type Fencer interface {
	// Fence revokes the access that va grants. va already has the record. A nil error means that the
	// storage has acknowledged that the node cannot write.
	Fence(ctx context.Context, va *storagev1.VolumeAttachment) error
	// Unfence restores a clean node's access. It does nothing unless the fence cuts off whole nodes.
	Unfence(ctx context.Context, node string) error
}

// WithFence sets the storage fence of the attacher's driver, in place of an earlier one. Without a fence, pods on a
// failed node are moved only if its machine is off, and pods on a Ready node are only evicted. A pod that can write
// beyond the targets' volumes is not deleted behind a fence, unless it is annotated ha-sidecar.io/allow-unsafe-volumes.
//
// scope is volume.ScopeVolume or volume.ScopeDriver. The latter is used only on failed nodes and for targets with
// LostStorage. Its Unfence must succeed before pods may use the node again.
func WithFence(scope volume.FenceScope, f Fencer) Option {
	return func(hac *HAController) {
		hac.fences = storageFences{{FenceOffer: volume.FenceOffer{Scope: scope}, fencer: f}}
	}
}

// WithFencer is WithFence for volume.ScopeVolume. A nil Fencer means no fence.
func WithFencer(f Fencer) Option {
	if f == nil {
		return func(hac *HAController) { hac.fences = nil }
	}
	return WithFence(volume.ScopeVolume, f)
}

// WithOfferedFence adds a storage fence for the volumes that offer covers, of any driver. An attachment gets the first
// fence that covers and accepts it. The record keeps the offer's name, so a fence that has begun stays the same.
// An offer without Name and Covers is for the attacher's driver, as with WithFence.
//
// Unfence is called at the end of every hold, and must lift what the fence has set for any driver.
func WithOfferedFence(offer volume.FenceOffer, f Fencer) Option {
	return func(hac *HAController) { hac.fences = append(hac.fences, storageFence{FenceOffer: offer, fencer: f}) }
}

// storageFence has no name if it is for all volumes of the controller's one driver.
type storageFence struct {
	volume.FenceOffer
	fencer Fencer
}

func (f storageFence) isOfOneDriver() bool { return f.Name == "" }

func (f storageFence) cutsOffNodes() bool { return f.Scope == volume.ScopeDriver }

type storageFences []storageFence

// noScope is the scope of a driver without a fence.
const noScope volume.FenceScope = 0

// errCannotLift is the error for a node that a process with other flags has cut off.
var errCannotLift = errors.New("lifting the fence requires --fence=network and a driver that serves NetworkFence")

func (fences storageFences) validate() error {
	for _, f := range fences {
		switch {
		case f.Scope != volume.ScopeVolume && f.Scope != volume.ScopeDriver:
			return fmt.Errorf("hacontroller: scope %d is not that of a storage fence", f.Scope)
		case f.fencer == nil:
			return errors.New("hacontroller: WithFence needs a Fencer")
		case f.isOfOneDriver() != (f.Covers == nil):
			return errors.New("hacontroller: WithOfferedFence needs an offer with Name and Covers")
		}
	}
	return nil
}

// first returns the first fence that matches, or the zero value.
func (fences storageFences) first(matches func(storageFence) bool) storageFence {
	if i := slices.IndexFunc(fences, matches); i >= 0 {
		return fences[i]
	}
	return storageFence{}
}

func (fences storageFences) canLiftCutOff() bool {
	return slices.ContainsFunc(fences, storageFence.cutsOffNodes)
}

// lift restores a clean node's access. The fence of a single volume has nothing to do.
func (fences storageFences) lift(ctx context.Context, node string) error {
	for _, f := range fences {
		if err := f.fencer.Unfence(ctx, node); err != nil {
			return err
		}
	}
	return nil
}

// chooseFences gives each attachment its fence. It runs once for a reconcile, so that the record names the fences by
// which the rule has judged.
func (hac *HAController) chooseFences(op *operation, l *live) {
	op.fences = map[types.UID]storageFence{}
	for _, va := range op.vas {
		op.fences[va.UID] = hac.fences.first(func(f storageFence) bool {
			if op.record == nil && f.CheckAttachment(va, l.responds()) != nil {
				return false
			}
			if f.isOfOneDriver() {
				return va.Spec.Attacher == hac.drivers.Name()
			}

			// A fence that has begun must be the one that finishes, whatever the StorageClass says by now.
			if op.record != nil {
				return op.record.Fences[pvOf(va)] == f.Name
			}
			pv, err := hac.caches.pvLister.Get(pvOf(va))
			return err == nil && f.Covers(pv)
		})
	}
}

// fenceNames is the value of FenceRecord.Fences.
func (op *operation) fenceNames() map[string]string {
	names := map[string]string{}
	for _, va := range op.vas {
		if name := op.fences[va.UID].Name; name != "" {
			names[pvOf(va)] = name
		}
	}
	return names
}

// fencerOf returns the Fencer of an attachment, or nil.
func (op *operation) fencerOf(va *storagev1.VolumeAttachment) Fencer { return op.fences[va.UID].fencer }

// hasNetworkFence reports whether an operation is committed to a fence that cuts its node off from all volumes of a driver.
func (op *operation) hasNetworkFence(driver string) bool {
	return op.record != nil && slices.ContainsFunc(op.vas, func(va *storagev1.VolumeAttachment) bool {
		return va.Spec.Attacher == driver && op.fences[va.UID].cutsOffNodes()
	})
}

// fenceScope returns the widest scope among the fences of an operation's attachments, or noScope if one has none.
func (hac *HAController) fenceScope(op *operation) volume.FenceScope {
	if len(op.vas) == 0 {
		return hac.fences.first(storageFence.isOfOneDriver).Scope
	}

	widest := noScope
	for _, va := range op.vas {
		scope := op.fences[va.UID].Scope

		// Behind the other fences, a pod could still write this volume.
		if scope == noScope {
			return noScope
		}
		widest = max(widest, scope)
	}
	return widest
}

// fencesWholeNode reports whether an operation is committed to a fence that also cuts off the node's other volumes.
func (hac *HAController) fencesWholeNode(op *operation) bool {
	return op.record != nil && hac.fenceScope(op) == volume.ScopeDriver
}

// scopeForRule is the scope by which the rule judges an operation. The rule forbids cutting off a node that responds,
// but a fence that has a record is completed even if the node responds again.
func (hac *HAController) scopeForRule(op *operation) volume.FenceScope {
	if hac.fencesWholeNode(op) {
		return volume.ScopeVolume
	}
	return hac.fenceScope(op)
}

// wayWhileOff names the way of pods that are deleted because their machine is off. node is nil if it was deleted.
func wayWhileOff(node *v1.Node) status.Way {
	if node != nil && nodestate.HasFenceTaint(node) {
		return status.PowerFence
	}
	return status.MachineOff
}
