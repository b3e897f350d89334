package addonsfence

import (
	"context"
	"fmt"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// CheckSoleOwner fails if another owner has fenced one of the addresses, whose fence Unfence would lift too.
func (d *Driver) CheckSoleOwner(ctx context.Context, f volume.NetworkFence) error {
	objects, err := d.overlapping(ctx, f)
	if others := filter(objects, func(o object) bool { return !d.owns(o) && !o.lifts() }); len(others) > 0 {
		return fmt.Errorf("NetworkFence %s of another owner blocks %v; wait until that fence is lifted", others[0].Name, others[0].Spec.CIDRs)
	}
	return err
}
