package csiprovisioner

import (
	"context"
	"errors"
	"fmt"
	"maps"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner/topology"
)

// replay sends a recorded request again as it was. external-provisioner builds each request anew, and leaves a volume
// that it cannot ask for that way. So a volume that only the journal finds gets the policy Retain.
func (p *Provisioner) replay(ctx context.Context, in *intent, options provisioner.VolumeOptions) (*v1.PersistentVolume, provisioner.ProvisioningState, error) {
	now, buildErr := p.buildIntent(ctx, options)
	// A claim that external-provisioner leaves Pending stays so. One whose node is gone would be rescheduled.
	pending := !options.Abandoned && options.PVC.Spec.VolumeName == ""
	if buildErr != nil && pending && !errors.Is(buildErr, topology.ErrNodeGone) {
		return nil, provisioner.ProvisioningNoChange, buildErr
	}
	secrets, secretErr := p.readSecret(ctx, in.Secret)
	// The driver may find an abandoned volume even without the secret.
	withoutSecret := options.Abandoned && csirequest.SecretGone(secretErr)
	if secretErr != nil && !withoutSecret {
		return nil, provisioner.ProvisioningNoChange, secretErr
	}
	pv, state, err := p.create(ctx, in, attempt{secrets: secrets, selectedNode: options.SelectedNode, abandoned: options.Abandoned})
	if err != nil && withoutSecret {
		err = fmt.Errorf("%w; called without secrets, since %w", err, secretErr)
	}
	if pv == nil || pv.Spec.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete {
		return pv, state, err
	}
	if withoutSecret || buildErr != nil || !in.isFoundWithoutJournal(now, options) {
		p.retain(pv, options)
	}
	return pv, state, err
}

// isFoundWithoutJournal reports whether now, which is built from the current objects, leads to the same volume, with the
// policy Delete.
func (in *intent) isFoundWithoutJournal(now *intent, options provisioner.VolumeOptions) bool {
	goneAcrossRestart := options.Abandoned && in.inherited
	claimChanged := options.PVC.Spec.VolumeName != "" || options.SelectedNode != in.SelectedNode
	if goneAcrossRestart || claimChanged || options.PersistentVolumeReclaimPolicy != v1.PersistentVolumeReclaimDelete {
		return false
	}
	return maps.Equal(now.Request.GetParameters(), in.Request.GetParameters())
}

func (p *Provisioner) retain(pv *v1.PersistentVolume, options provisioner.VolumeOptions) {
	pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
	if !options.Abandoned { // otherwise the controller explains it
		p.cfg.Recorder.Eventf(options.PVC, v1.EventTypeNormal, provisioner.ReasonProvisioning,
			"PersistentVolume %s gets the policy Retain, because its class or node has changed since the volume was requested", pv.Name)
	}
}

// findAbandoned resolves the request of a claim that no longer needs its volume. One that the driver has answered is not
// sent again: it might succeed now, and import a volume that no claim asks for.
func (p *Provisioner) findAbandoned(ctx context.Context, in *intent, options provisioner.VolumeOptions) (*v1.PersistentVolume, provisioner.ProvisioningState, error) {
	why := "the driver has answered its last request with an error"
	if !in.answered {
		pv, state, err := p.replay(ctx, in, options)
		if err == nil || state != provisioner.ProvisioningInBackground || p.keepsSearching(in) {
			return pv, state, err
		}
		why = fmt.Sprintf("driver %s has not found it: %s", p.cfg.DriverName, truncated(err.Error()))
	}
	p.reportLeft(ctx, in, why)
	p.Settle(in.Claim.UID)
	return nil, provisioner.ProvisioningFinished, nil
}

// keepsSearching notes a failed search, and reports whether to try again.
func (p *Provisioner) keepsSearching(in *intent) bool {
	if p.callsEnded(in) {
		p.releaseSource(in)
	}
	now := p.cfg.Clock.Now()
	if in.abandonedSince.IsZero() {
		in.abandonedSince = now
	}
	return !in.answered && now.Sub(in.abandonedSince) < silentFactor*p.cfg.GiveUpAfter
}
