package statuscmd

import (
	"context"
	"net/url"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// leasePoll is how often a Lease is read while its holder does not answer. The status role may only list Leases.
const leasePoll = 250 * time.Millisecond

type answer struct {
	report status.Report
	err    error
}

// followLeader is askLeader that turns to the next holder, since a leader on a dead node never answers. It gives up
// on a holder that is unreachable, but renews its Lease.
func (c *cluster) followLeader(ctx context.Context, lease *coordinationv1.Lease, query url.Values) (status.Report, error) {
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	answered := make(chan answer, 1)
	go func() {
		report, err := c.askLeader(asking, lease, query)
		answered <- answer{report, err}
	}()
	var failed *answer
	for {
		select {
		case a := <-answered:
			if !slices.ContainsFunc(a.report.Instance.Problems, func(p status.Problem) bool { return p.Code == status.Unreachable }) {
				return a.report, a.err
			}
			failed = &a
		case <-time.After(leasePoll):
		}
		current := c.readAgain(ctx, lease)
		holder := ptr.Deref(current.Spec.HolderIdentity, "")
		renewed := holder != "" && current.ResourceVersion != lease.ResourceVersion
		switch {
		case renewed && holder != ptr.Deref(lease.Spec.HolderIdentity, ""):
			cancel()
			return c.followLeader(ctx, current, query)
		case failed == nil:
			continue // the leader may still answer
		case renewed, ctx.Err() != nil:
			return failed.report, failed.err
		}
	}
}

// readAgain returns the old Lease after an error.
func (c *cluster) readAgain(ctx context.Context, lease *coordinationv1.Lease) *coordinationv1.Lease {
	list, err := c.CoordinationV1().Leases(lease.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + lease.Name})
	if err != nil || len(list.Items) == 0 {
		return lease
	}
	return &list.Items[0]
}
