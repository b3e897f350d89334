package leader

import (
	"context"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
)

// annotatingClient applies Config.Annotate, for which client-go's lock has no hook. It sees every write, so the
// annotations arrive with the holder, and return after they or the lease were deleted.
type annotatingClient struct {
	coordinationclient.LeaseInterface
	annotate func(*coordinationv1.Lease)
}

// Leases implements coordinationclient.LeasesGetter for the lock's one namespace.
func (c annotatingClient) Leases(string) coordinationclient.LeaseInterface { return c }

// Create implements coordinationclient.LeaseInterface.
func (c annotatingClient) Create(ctx context.Context, lease *coordinationv1.Lease, opts metav1.CreateOptions) (*coordinationv1.Lease, error) {
	c.annotate(lease)
	return c.LeaseInterface.Create(ctx, lease, opts)
}

// Update implements coordinationclient.LeaseInterface.
func (c annotatingClient) Update(ctx context.Context, lease *coordinationv1.Lease, opts metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	c.annotate(lease)
	return c.LeaseInterface.Update(ctx, lease, opts)
}
