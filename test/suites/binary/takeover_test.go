//go:build integration

package binary

import (
	"context"
	"flag"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var takeovers = flag.Int("takeovers", 1, "how often TestKilledLeaderIsReplaced kills the leader, for each way to start the replicas")

const defaultLeaseDuration = 15 * time.Second

// defaultElection undoes the short leases of the shared rig.
var defaultElection = []string{
	"--leader-election-lease-duration=" + defaultLeaseDuration.String(), "--leader-election-renew-deadline=12s", "--leader-election-retry-period=2s",
}

// The standby waits for one lease only: it acquires the others right after its own.
func TestKilledLeaderIsReplaced(t *testing.T) {
	r := sharedRig(t)
	t.Cleanup(func() { rig.Check(t, r.StopSidecars()) })
	for name, rolledOut := range map[string]bool{"started together": false, "after a rolling update": true} {
		t.Run(name, func(t *testing.T) {
			ctx := rig.Context(t, time.Duration(*takeovers)*4*time.Minute)
			for run := range *takeovers {
				uninstall(ctx, t, r)
				must(t, r.StartSidecars(ctx, 2, defaultElection...))
				if rolledOut {
					rollOut(ctx, t, r)
				}
				t.Logf("run %d: the standby leads %.1f s after SIGKILL", run+1, killLeader(ctx, t, r).Seconds())
			}
		})
	}
}

// uninstall leaves neither replicas nor leases.
func uninstall(ctx context.Context, t *testing.T, r *rig.Rig) {
	t.Helper()
	must(t, r.StopSidecars())
	must(t, r.Client.CoordinationV1().Leases(rig.SidecarNamespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}))
}

// rollOut replaces the leader last, so that both new replicas see its leases released.
func rollOut(ctx context.Context, t *testing.T, r *rig.Rig) {
	t.Helper()
	leader, standby := pair(ctx, t, r)
	for _, old := range []*rig.Sidecar{standby, leader} {
		_, err := r.StartSidecar(ctx, defaultElection...)
		must(t, err)
		must(t, old.Stop())
	}
}

// killLeader returns the time until the standby leads.
func killLeader(ctx context.Context, t *testing.T, r *rig.Rig) time.Duration {
	t.Helper()
	leader, standby := pair(ctx, t, r)
	await(ctx, t, r, "the standby has seen the leader", func() bool {
		page, _ := standby.Body("/debug/leader")
		return strings.Contains(page, "is held by")
	})
	must(t, leader.Signal(syscall.SIGKILL))
	killed := time.Now()
	exitCode(ctx, t, leader.Process)
	before := leases(ctx, t, r)
	await(ctx, t, r, "the standby leads", standby.Leads)
	took := time.Since(killed)
	after := leases(ctx, t, r)
	if len(after) != 4 || len(before) != 4 {
		t.Fatalf("%d leases before and %d after, want ours and three of upstream sidecars", len(before), len(after))
	}
	var acquired []time.Time
	for i := range after {
		at := after[i].Spec.AcquireTime.Time
		acquired = append(acquired, at)
		if gap := at.Sub(before[i].Spec.RenewTime.Time); gap < defaultLeaseDuration {
			t.Errorf("lease %s was acquired %v after its last renewal", after[i].Name, gap)
		}
	}
	if spread := slices.MaxFunc(acquired, time.Time.Compare).Sub(slices.MinFunc(acquired, time.Time.Compare)); spread >= defaultLeaseDuration {
		t.Errorf("the leases were acquired over %v: the standby has waited for more than one", spread)
	}
	return took
}

// leases are sorted by name.
func leases(ctx context.Context, t *testing.T, r *rig.Rig) []coordinationv1.Lease {
	t.Helper()
	list, err := r.Client.CoordinationV1().Leases(rig.SidecarNamespace).List(ctx, metav1.ListOptions{})
	must(t, err)
	return list.Items
}

// The event has to pass both the gate of a process that does not lead, and the chart's roles.
func TestSidecarThatKeepsItsLeaseIsReported(t *testing.T) {
	const name = "sim-csi-ha-sidecar-io"
	r, ctx := sharedRig(t), bounded(t)
	uninstall(ctx, t, r)
	client := r.Client.CoordinationV1().Leases(rig.SidecarNamespace)
	_, err := client.Create(ctx, &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: new("old-provisioner"), LeaseDurationSeconds: new(int32(testTimeout / time.Second))},
	}, metav1.CreateOptions{})
	must(t, err)
	s, err := r.StartSidecar(ctx)
	must(t, err)
	var found []v1.Event
	await(ctx, t, r, "there is an event", func() bool {
		list, err := r.Client.CoreV1().Events(rig.SidecarNamespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=LeaseBlocked"})
		found = list.Items
		return err == nil && len(found) > 0
	})
	if e := found[0]; e.Type != v1.EventTypeWarning || !strings.Contains(e.Message, "old-provisioner") || !strings.Contains(e.Message, "--controllers=attacher,health,failover") {
		t.Errorf("the event is %s: %s", e.Type, e.Message)
	}
	if blocked, err := s.Metric("ha_sidecar_lease_blocked", name); blocked != 1 || s.Leads() {
		t.Errorf("the gauge is %v, %v; leads: %v", blocked, err, s.Leads())
	}
	must(t, client.Delete(ctx, name, metav1.DeleteOptions{}))
	await(ctx, t, r, "it leads, and the gauge is 0", func() bool {
		blocked, err := s.Metric("ha_sidecar_lease_blocked", "")
		return s.Leads() && err == nil && blocked == 0
	})
}
