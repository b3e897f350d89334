package csiprovisioner

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/provisioner"
)

// An earlier request is an uncertain request that was replaced by another for the same claim and
// volume name. The claim UID in its record ends with earlierSuffix and a number. No claim has that
// UID, so every version that reads the journal finds the volume and deletes it.
const earlierSuffix = ".earlier-"

func (in *intent) isEarlier() bool { return strings.Contains(string(in.Claim.UID), earlierSuffix) }

// owner returns the UID of the real claim.
func (in *intent) owner() types.UID {
	uid, _, _ := strings.Cut(string(in.Claim.UID), earlierSuffix)
	return types.UID(uid)
}

// number orders the earlier requests of a claim, starting at 1.
func (in *intent) number() int {
	_, digits, _ := strings.Cut(string(in.Claim.UID), earlierSuffix)
	n, _ := strconv.Atoi(digits) // an invalid number counts as the oldest
	return n
}

// earlierOf lists the earlier requests of a claim, newest first.
func (p *Provisioner) earlierOf(claim types.UID) (all []*intent) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, in := range p.intents {
		if in.isEarlier() && in.owner() == claim {
			all = append(all, in)
		}
	}
	slices.SortFunc(all, func(a, b *intent) int { return cmp.Compare(b.number(), a.number()) })
	return all
}

// isSame reports whether a rebuilt intent requests the same volume. With the same class and
// selected node, other nodes that were added or removed do not count.
func (in *intent) isSame(now *intent) bool {
	asked, wanted := in.Request, now.Request
	if in.class == now.class && in.SelectedNode == now.SelectedNode {
		wanted = proto.CloneOf(wanted)
		wanted.AccessibilityRequirements = asked.GetAccessibilityRequirements()
	}
	volume := now.Volume.DeepCopy()
	volume.Spec.CSI.VolumeAttributes = in.Volume.Spec.CSI.VolumeAttributes // the identity differs between processes
	return proto.Equal(asked, wanted) && equality.Semantic.DeepEqual(in.Secret, now.Secret) && equality.Semantic.DeepEqual(in.Volume, volume)
}

// replace replaces an intent whose calls have ended.
func (p *Provisioner) replace(ctx context.Context, previous, in *intent) error {
	if proto.Equal(previous.Request, in.Request) {
		in.uncertainty = previous.uncertainty
	} else if err := p.keepEarlier(ctx, previous); err != nil {
		return err
	}
	in.Since = previous.Since
	if err := p.begin(ctx, previous, in); err != nil {
		return err
	}
	if previous.Source != nil && (in.Source == nil || *previous.Source != *in.Source) {
		p.cfg.Release(*previous.Source, previous.Claim.UID)
	}
	for _, earlier := range p.earlierOf(in.Claim.UID) {
		if proto.Equal(earlier.Request, in.Request) { // it is the current request again
			in.uncertain = true
			p.Settle(earlier.Claim.UID)
		}
	}
	return nil
}

// keepEarlier records an intent as an earlier request, unless it created nothing or is already
// recorded.
func (p *Provisioner) keepEarlier(ctx context.Context, in *intent) error {
	all := p.earlierOf(in.Claim.UID)
	if !in.uncertain || slices.ContainsFunc(all, func(e *intent) bool { return proto.Equal(e.Request, in.Request) }) {
		return nil
	}
	number := 1
	if len(all) > 0 {
		number = all[0].number() + 1
	}
	earlier := &intent{
		Claim: in.Claim, Request: in.Request, Secret: in.Secret, Volume: in.Volume, Migrated: in.Migrated, Topology: in.Topology,
		SelectedNode: in.SelectedNode, Since: in.Since, state: StateInDoubt, uncertainty: in.uncertainty,
	}
	earlier.Claim.UID += types.UID(earlierSuffix + strconv.Itoa(number))
	return p.writeIntent(ctx, nil, earlier)
}

// resolveSameTopology ends the earlier requests that can only have created the volume that in has
// returned. Some drivers have one volume of a name in each zone or pool, so a request with another
// topology stays, and one with other parameters is sent once more.
func (p *Provisioner) resolveSameTopology(in *intent) {
	for _, earlier := range p.earlierOf(in.Claim.UID) {
		switch {
		case !proto.Equal(earlier.Request.GetAccessibilityRequirements(), in.Request.GetAccessibilityRequirements()):
		case maps.Equal(earlier.Request.GetParameters(), in.Request.GetParameters()):
			p.Settle(earlier.Claim.UID)
		default:
			earlier.corrected = true
		}
	}
}

// deleteEarlier repeats the earlier requests of a claim until one finds its volume, and deletes
// that volume.
func (p *Provisioner) deleteEarlier(ctx context.Context, claim types.UID) (resolved bool, err error) {
	var errs []error
	for _, in := range p.earlierOf(claim) {
		_, state, err := p.repeat(ctx, in, provisioner.VolumeOptions{Abandoned: true})
		if state == provisioner.ProvisioningFinished {
			return true, nil
		}
		errs = append(errs, err)
	}
	return false, errors.Join(errs...)
}

// resolveEarlier finds and deletes the volume of an earlier request, after the claim has got its
// own volume or was deleted.
func (p *Provisioner) resolveEarlier(ctx context.Context, in *intent) (provisioner.ProvisioningState, error) {
	if !p.reserve(in) {
		return provisioner.ProvisioningNoChange, errors.New("the volume of an earlier request will be deleted after the claim's current request has finished")
	}
	defer p.unreserve(in)
	_, state, err := p.findAbandoned(ctx, in)
	if state == provisioner.ProvisioningFinished {
		return state, nil // the error only describes the deleted volume
	}
	if status.Code(err) == codes.AlreadyExists {
		// Another volume has the name. If that is the claim's volume, this request created none.
		pv, problem := p.livePV(ctx, in.Volume.Name)
		if pv != nil {
			p.Settle(in.Claim.UID)
			return provisioner.ProvisioningFinished, nil
		}
		err = errors.Join(err, problem)
	}
	return state, err
}

// reserve keeps the claim from sending a request, which could return the volume that is being
// deleted. It fails while the claim has an intent.
func (p *Provisioner) reserve(in *intent) bool {
	owner := in.owner()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.intents[owner] != nil {
		return false
	}
	p.reserved[owner]++
	return true
}

func (p *Provisioner) unreserve(in *intent) {
	owner := in.owner()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reserved[owner]--; p.reserved[owner] == 0 {
		delete(p.reserved, owner)
	}
}
