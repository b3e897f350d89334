package csiprovisioner

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/csirequest"
	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
)

// replay sends the request of an abandoned claim again as it was. external-provisioner builds each request anew, and
// leaves a volume that it cannot ask for that way. So a volume that only the journal finds gets the policy Retain.
func (p *Provisioner) replay(ctx context.Context, in *intent, options provisioner.VolumeOptions) (*v1.PersistentVolume, provisioner.ProvisioningState, error) {
	secrets, secretErr := p.readSecret(ctx, in.Secret)
	// The driver may find the volume even without the secret.
	withoutSecret := csirequest.SecretGone(secretErr)
	if secretErr != nil && !withoutSecret {
		return nil, provisioner.ProvisioningNoChange, secretErr
	}
	// This comes before the call, whose answer ends the wait for a node that is gone.
	mayDelete := !withoutSecret && p.isFoundWithoutJournal(ctx, in, options)
	pv, state, err := p.create(ctx, in, attempt{secrets: secrets, selectedNode: options.SelectedNode, abandoned: true})
	if err != nil && withoutSecret {
		err = fmt.Errorf("%w; called without secrets, since %w", err, secretErr)
	}
	if pv != nil && !mayDelete {
		pv.Spec.PersistentVolumeReclaimPolicy = v1.PersistentVolumeReclaimRetain
	}
	return pv, state, err
}

// isFoundWithoutJournal reports whether the current objects lead to the same volume, with the same policy.
func (p *Provisioner) isFoundWithoutJournal(ctx context.Context, in *intent, options provisioner.VolumeOptions) bool {
	if in.inherited || options.PVC.Spec.VolumeName != "" {
		return false
	}
	now, err := p.buildIntent(ctx, in, options)
	return err == nil && in.isSame(now)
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
