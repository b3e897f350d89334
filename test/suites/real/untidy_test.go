//go:build integration && real

package real

import (
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/hacontroller"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The node has the leader, and the only pods of the DNS, of the attacher and of a webhook on Nodes and pods.
// All rates and timers have their defaults. The test does not run beside the others, because 80 pods that start at
// once would starve their kubelets.
func TestPostgreSQLLeavesAnUntidyNodeOnce(t *testing.T) {
	ctx := rig.Context(t, 4*timeout)
	c := cluster{t: t, ctx: ctx, Rig: rig.StartTest(ctx, t, rig.Config{
		Real: true, ClusterMode: true, Untidy: true, Dir: rig.TempDir(t), Nodes: 3, Replicas: 3,
		Images: []string{postgres.Image}, FeatureGates: "CSIVolumeHealth=false", Values: append(rig.UntidyDNSValues(), "failover.mode=enforce"),
	})}
	devices := c.IPMIDevices()
	for _, device := range devices {
		device.Parameters["ip"] = rig.BMCName
	}
	c.must(c.ProveDevices(ctx, devices...))
	c.must(c.InstallCluster(ctx, devices))
	c.must(c.MoveLeader(ctx, rig.UntidyNode))
	db := c.startPostgres("db")
	if node := db.Pod().Spec.NodeName; node != rig.UntidyNode {
		t.Fatalf("the database is on %s, want %s", node, rig.UntidyNode)
	}

	c.wantWarningOfAWebhookThatGuardsItself()

	f, err := db.Fail(ctx, postgres.Freeze)
	c.must(err)
	timeline, err := db.PowerFenced(f)
	c.must(err)
	created, _ := c.Observer.First(f.Began, func(change rig.Change) bool {
		pod, ok := change.New.(*v1.Pod)
		return ok && pod.UID == f.New.UID
	})
	t.Logf("%v; the webhook admitted the successor after %.1f s; load %s", timeline, created.Sub(f.Began).Seconds(), strings.Fields(readFile("/proc/loadavg"))[0])
	c.logReplacements(f.Began)
	if timeline.Committed-timeline.Unknown > 4*time.Minute {
		t.Error("the failover was no faster than Kubernetes' own eviction of what it needs")
	}

	// The machine is switched on only after Kubernetes has deleted all its pods.
	c.must(db.AwaitReturn(ctx, f))
	c.verify(db)
	c.wantUndisturbedSuccessor(f.Old)
}

// wantWarningOfAWebhookThatGuardsItself checks that status knows a webhook whose pod could not be replaced.
func (c cluster) wantWarningOfAWebhookThatGuardsItself() {
	c.t.Helper()
	remove, err := c.GuardPodDeletions(c.ctx)
	c.must(err)
	_, err = c.AwaitStatus(c.ctx, "that the webhook would keep the database on a dead node", func(s status.Status) bool {
		return s.Protection.DeadNode.Blocked["DependencyOnOneNode"] > 0 && slices.Contains(rig.Findings(s), "WebhookOnOneNode")
	})
	c.must(err)
	c.must(remove())
}

// logReplacements logs where the pods went that were scheduled before the machine was off.
func (c cluster) logReplacements(began time.Time) {
	for _, change := range c.Observer.Changes() {
		old, wasPod := change.Old.(*v1.Pod)
		pod, isPod := change.New.(*v1.Pod)
		if !wasPod || !isPod || old.Spec.NodeName == pod.Spec.NodeName {
			continue
		}
		if created := pod.CreationTimestamp.Time; created.After(began) && created.Before(c.Machine(rig.UntidyNode).LastOff()) {
			c.t.Logf("%s was created after %.0f s, and went to %s", pod.Name, created.Sub(began).Seconds(), pod.Spec.NodeName)
		}
	}
}

// wantUndisturbedSuccessor checks each version of every later pod with the name of old.
func (c cluster) wantUndisturbedSuccessor(old *v1.Pod) {
	c.t.Helper()
	current, mayLoseOne := c.Pod(old.Namespace, old.Name), c.collectedDuringSecondEviction(old)
	var lost types.UID
	for _, change := range c.Observer.Changes() {
		pod, ok := change.New.(*v1.Pod)
		if !ok || pod.Name != old.Name || pod.UID == old.UID || pod.UID == lost {
			continue
		}
		if mayLoseOne && lost == "" && current != nil && pod.UID != current.UID {
			lost = pod.UID
			c.t.Logf("Kubernetes has freed the name during its own second eviction, which has hit the successor %s", lost)
			continue
		}
		if current == nil || pod.UID != current.UID || pod.DeletionTimestamp != nil {
			c.t.Fatalf("the successor %s was deleted", pod.UID)
		}
		for _, container := range pod.Status.ContainerStatuses {
			if container.RestartCount > 0 {
				c.t.Fatalf("the successor was restarted: %v", container.LastTerminationState)
			}
		}
	}
}

// collectedDuringSecondEviction recognizes Kubernetes' race with itself (ADR 42). The taint unreachable came after the
// fence's, and the garbage collector has freed the name: ha-sidecar marks no pod Failed on an out-of-service node.
func (c cluster) collectedDuringSecondEviction(old *v1.Pod) bool {
	has := func(node *v1.Node, key string) bool {
		return slices.ContainsFunc(node.Spec.Taints, func(t v1.Taint) bool { return t.Key == key && t.Effect == v1.TaintEffectNoExecute })
	}
	var fencedFirst, collected bool
	for _, change := range c.Observer.Changes() {
		if node, ok := change.New.(*v1.Node); ok && node.Name == old.Spec.NodeName && !collected {
			fencedFirst = fencedFirst || has(node, v1.TaintNodeOutOfService) && !has(node, v1.TaintNodeUnreachable)
		}
		if pod, ok := change.New.(*v1.Pod); ok && pod.UID == old.UID && pod.Status.Phase == v1.PodFailed {
			collected = !slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool { return c.Reason == hacontroller.DisruptionReason })
		}
	}
	return fencedFirst && collected
}
