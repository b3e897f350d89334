package statuscmd

import (
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// failoverProblems matter only in an installation that does failover.
var failoverProblems = []string{status.NotEnforcing, status.FenceUnusable, status.OneReplica, status.NoEndpoint}

// leaveToCluster lets only ha-sidecar cluster speak for the pods of sidecars that do no failover. Like that process, it
// goes by their Leases. Each report belongs to the Lease of the same index.
func leaveToCluster(reports []status.Report, leases []coordinationv1.Lease) {
	if !slices.ContainsFunc(reports, isSurveyOfCluster) {
		return
	}
	for i := range reports {
		if coverage.StatementOf(&leases[i]).KeepsPods() {
			continue
		}
		in := &reports[i].Instance
		in.LeftToCluster = true
		in.Problems = slices.DeleteFunc(in.Problems, func(p status.Problem) bool { return slices.Contains(failoverProblems, p.Code) })
		reports[i].Pods, in.Moves, in.PastMoves = nil, nil, nil
	}
}

func isSurveyOfCluster(r status.Report) bool {
	return r.Instance.Name == volume.ClusterName && !r.Instance.SurveyedAt.IsZero()
}
