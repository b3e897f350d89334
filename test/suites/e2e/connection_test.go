//go:build integration

package e2e

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The leader's API server loses power, and another one answers at the same address. With the default timers of the
// election, the leader leaves the dead connection before its renew deadline, and its watches resume.
func TestLeaderSurvivesASilentConnection(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{Nodes: 1})
	ctx := testContext(t)

	api, flag := w.apiLink(ctx, t)
	leader := w.startReplica(ctx, t, flag)
	w.awaitLeader(ctx, t, leader)
	_, err := w.Provision(ctx, "before-the-silence")
	rig.Must(t, err)

	api.Silence()

	const name = "after-the-silence"
	_, err = w.NewClaim(ctx, name, rig.Class, nil)
	rig.Must(t, err)
	w.MustAwait(ctx, t, "the claim is bound", func() bool {
		rig.Must(t, leader.Err())
		claim := w.Claim(rig.Namespace, name)
		return claim != nil && claim.Status.Phase == v1.ClaimBound
	})

	// A leader whose renewals still fail could have provisioned just before it exits.
	rig.Must(t, w.AwaitLeaderRenewal(ctx))
	if !leader.Leads() {
		t.Errorf("%s no longer leads: %v", leader.Name, leader.Err())
	}
}
