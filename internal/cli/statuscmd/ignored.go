package statuscmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// splitByTrust separates the Leases that any editor of a namespace could have written, and whose holder could answer
// anything. For a user who may not read the roles, all count.
func (c *cluster) splitByTrust(ctx context.Context, leases []coordinationv1.Lease) (counted, ignored []coordinationv1.Lease, err error) {
	var namespaces []string
	for _, lease := range leases {
		namespaces = append(namespaces, lease.Namespace)
	}
	trusted, err := coverage.ReadTrusted(ctx, c.RbacV1(), c.CoreV1(), namespaces)
	if err != nil && !apierrors.IsForbidden(err) {
		return nil, nil, fmt.Errorf("checking which Leases are ha-sidecar's: %w", cmp.Or(context.Cause(ctx), err))
	}
	for _, lease := range leases {
		if trusted.Has(lease.Namespace) {
			counted = append(counted, lease)
		} else {
			ignored = append(ignored, lease)
		}
	}
	return counted, ignored, nil
}

// warnOfIgnored adds the warning to the first report, unless ha-sidecar cluster has reported the same.
func warnOfIgnored(reports []status.Report, ignored []coordinationv1.Lease) {
	if len(reports) == 0 || len(ignored) == 0 {
		return
	}
	var names []string
	for _, lease := range ignored {
		names = append(names, lease.Namespace+"/"+lease.Name)
	}
	problem := coverage.Problem(names)
	if !slices.ContainsFunc(reports, func(r status.Report) bool { return slices.Contains(r.Instance.Problems, problem) }) {
		reports[0].Instance.Problems = append(reports[0].Instance.Problems, problem)
	}
}

// reportUninstalled is for a cluster in which no Lease counts. helm uninstall removes the roles, and leaves the Lease.
func reportUninstalled(ignored []coordinationv1.Lease) (reports []status.Report) {
	for _, lease := range ignored {
		in := instanceOf(&lease)
		in.Problems = []status.Problem{{
			Code: status.NoLeader, Message: coverage.Problem([]string{in.Namespace + "/" + in.Lease}).Message,
			Remedy: fmt.Sprintf("if it was uninstalled, run kubectl delete lease -n %s %s; to ask its holder anyway, add --ha-sidecar-namespace=%[1]s", in.Namespace, in.Lease),
		}}
		reports = append(reports, status.Report{Instance: in})
	}
	return reports
}
