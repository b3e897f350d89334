package leader

import (
	"context"
	"errors"
	"fmt"
	"sync"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
)

// errRestored ends a process whose watches wait for revisions from the future. They would deliver nothing, and the
// process would lead without seeing any claim or failure.
var errRestored = errors.New("the cluster has gone back in time, as after a restore of etcd; exiting, so that the caches are read anew")

// restoreDetector notices when the resourceVersion of one lease goes back. The requests for a lease follow one another,
// and its reads name no resourceVersion. So each answer is at least as new as the last, whichever API server gives it.
type restoreDetector struct {
	coordinationclient.LeaseInterface

	mu     sync.Mutex
	newest string
	// found stays set, because the caches remain wrong when the revisions have caught up.
	found error
}

// Leases implements coordinationclient.LeasesGetter for the lock's one namespace.
func (d *restoreDetector) Leases(string) coordinationclient.LeaseInterface { return d }

// Get implements coordinationclient.LeaseInterface.
func (d *restoreDetector) Get(ctx context.Context, name string, opts metav1.GetOptions) (*coordinationv1.Lease, error) {
	return d.check(d.LeaseInterface.Get(ctx, name, opts))
}

// Create implements coordinationclient.LeaseInterface. A snapshot may be older than the lease.
func (d *restoreDetector) Create(ctx context.Context, lease *coordinationv1.Lease, opts metav1.CreateOptions) (*coordinationv1.Lease, error) {
	return d.check(d.LeaseInterface.Create(ctx, lease, opts))
}

// Update implements coordinationclient.LeaseInterface.
func (d *restoreDetector) Update(ctx context.Context, lease *coordinationv1.Lease, opts metav1.UpdateOptions) (*coordinationv1.Lease, error) {
	return d.check(d.LeaseInterface.Update(ctx, lease, opts))
}

// check passes an answer on, unless this one or an earlier one has shown a restore.
func (d *restoreDetector) check(lease *coordinationv1.Lease, err error) (*coordinationv1.Lease, error) {
	if err != nil {
		return lease, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	// The comparison fails for the first answer, and for a server whose versions are no numbers.
	order, err := resourceversion.CompareResourceVersion(lease.ResourceVersion, d.newest)
	if err == nil && order < 0 {
		d.found = fmt.Errorf("lease %s/%s has resourceVersion %s after %s: %w", lease.Namespace, lease.Name, lease.ResourceVersion, d.newest, errRestored)
	}

	d.newest = lease.ResourceVersion
	return lease, d.found
}

// err is nil unless a restore has shown.
func (d *restoreDetector) err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.found
}
