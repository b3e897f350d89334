//go:build integration

package e2e

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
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

// client-go alone would keep the dead connection for longer than a request of status may take.
func TestStatusWatchLeavesASilentConnection(t *testing.T) {
	t.Parallel()
	w := ownWorld(t, rig.Config{Nodes: 1})
	ctx := testContext(t)

	api, _ := w.apiLink(ctx, t)
	kubeconfig, err := api.Kubeconfig(w.Cluster.Kubeconfig())
	rig.Must(t, err)
	plugin, err := rig.Program(rig.Plugin)
	rig.Must(t, err)

	watch, err := process.Start(process.Config{Path: plugin, Args: []string{"status", "--watch", "--kubeconfig=" + kubeconfig}})
	rig.Must(t, err)
	defer watch.Kill()
	w.MustAwait(ctx, t, "status has searched for ha-sidecar", func() bool { return strings.Contains(watch.Tail(), "trying again") })

	before := api.Accepted()
	api.Silence()

	w.MustAwait(ctx, t, "status connects again", func() bool { return api.Accepted() > before })
	if screen := watch.Tail(); strings.Contains(screen, "--request-timeout") {
		t.Errorf("status has stayed on the dead connection until its request timed out:\n%s", screen)
	}

	w.awaitLeader(ctx, t, w.startReplica(ctx, t))
	instance := "ha-sidecar beside " + strings.ReplaceAll(rig.Driver, ".", "-")
	w.MustAwait(ctx, t, "status finds the new replica", func() bool { return strings.Contains(watch.Tail(), instance) })
}
