//go:build integration && real

package real

import (
	"fmt"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
)

const (
	quorumMembers = 3
	// lateInPeriod is how long after a heartbeat the power fails. The node then fails soonest after the cut.
	lateInPeriod = rig.LeasePeriod - 2*time.Second
	// catchUpTime is how much later than its twin a set may be ready. Each volume of a booted node is mounted by itself.
	catchUpTime = time.Minute
)

// memberScript answers the probes of all members for as long as this one runs.
const memberScript = `trap exit TERM
mkdir -p /member; echo alive >/member/alive
httpd -f -h /member -p $((FIRST_PORT + ORDINAL)) & wait`

// quorumProbe passes while two of the three members answer, on any node. It also passes for a member that has never
// seen a quorum, because the StatefulSet would otherwise not create the second.
const quorumProbe = `running=$(for node in $NODES; do for ordinal in 0 1 2; do
  timeout 3 wget -q -O - http://$node:$((FIRST_PORT + ordinal))/alive 2>/dev/null &
done; done | wc -l)
if [ $running -lt 2 ]; then
  [ ! -e /data/joined ]
elif [ ! -e /data/joined ]; then
  touch /data/joined && sync -f /data
fi`

// Member 0 still counts as Ready when the node of members 1 and 2 fails, and no longer when their fence is complete. If
// they were deleted then, the StatefulSet would wait for member 0 to create them, and member 0 would wait for them.
func TestQuorumReturnsWithTheNodeOfItsMajority(t *testing.T) {
	t.Parallel()

	for _, tc := range []struct {
		nodeFailure string
		// failureThreshold makes the probe fail after the node. Zero is Kubernetes' default of three probes, 10 s apart.
		failureThreshold int32
	}{
		{nodeFailure: "lease"},
		{nodeFailure: "notready", failureThreshold: 7},
	} {
		t.Run(tc.nodeFailure, func(t *testing.T) {
			startTwinCluster(t, shortOutage, "failover.nodeFailure="+tc.nodeFailure).outlastPowerCut(tc.failureThreshold)
		})
	}
}

func (c cluster) outlastPowerCut(failureThreshold int32) {
	ours := c.quorumTemplate(covered, 7000, failureThreshold)
	twin := c.quorumTemplate(optedOutOnHome, 7010, failureThreshold)
	c.createQuorums(ours, twin)
	control := c.startControl()
	control.awaitWrite()
	c.awaitJoined(ours)
	c.awaitJoined(twin)

	// A storage system needs a while to take a volume from a dead node. This one needs as long as the probe.
	storage := c.controllerPlugin()
	_, err := storage.Inject(c.ctx, simctl.Fault{Method: "ControllerUnpublishVolume", Hang: true})
	c.must(err)

	c.must(c.AwaitHeartbeat(c.ctx, home))
	rig.Pause(c.ctx, lateInPeriod)
	cut := time.Now()
	c.must(c.Machine(home).PowerOff(c.ctx))
	c.await("member 0 has lost its quorum", func() bool {
		return kube.ConditionOf(c.Pod(rig.Namespace, ours.Name+"-0"), v1.PodReady).Status == v1.ConditionFalse
	})
	c.logFirstFence(cut)
	c.must(storage.Clear(c.ctx))

	control.awaitMovedOffHome()
	rig.Pause(c.ctx, time.Until(cut.Add(shortOutage)))
	c.must(c.Machine(home).Boot(c.ctx))

	c.await("all members of "+twin.Name+" are ready", func() bool { return c.isWhole(twin) })
	if c.Await(rig.Context(c.t, catchUpTime), "all members are ready", func() bool { return c.isWhole(ours) }) != nil {
		c.t.Fatalf("%s stays down, unlike its twin:\n%s", ours.Name, c.kubectl("get", "pods", "--output=wide"))
	}
}

// quorumTemplate returns a pod that prefers the twin's node, and is ready by quorumProbe.
func (c cluster) quorumTemplate(tw twin, firstPort int, failureThreshold int32) v1.PodTemplateSpec {
	template := c.peerTemplate(tw, firstPort)
	member := &template.Spec.Containers[0]
	member.Command = []string{"sh", "-c", memberScript}
	member.ReadinessProbe.Exec.Command = []string{"sh", "-c", quorumProbe}
	member.ReadinessProbe.FailureThreshold = failureThreshold
	return template
}

// createQuorums creates StatefulSets whose member 0 runs on spare. The later members get home, which they prefer.
func (c cluster) createQuorums(templates ...v1.PodTemplateSpec) {
	c.t.Helper()
	c.kubectl("cordon", home, leaderNode)
	for _, template := range templates {
		c.createOrderedSet(template, 1)
		c.follow(template.Name+"-0", spare)
	}
	c.kubectl("uncordon", home, leaderNode)

	c.awaitRelease()
	for _, template := range templates {
		c.kubectl("scale", "statefulset/"+template.Name, fmt.Sprint("--replicas=", quorumMembers))
	}
}

// awaitJoined waits until all members are ready and have seen their quorum, with members 1 and 2 on home.
func (c cluster) awaitJoined(template v1.PodTemplateSpec) {
	c.t.Helper()
	members := []*workload{c.follow(template.Name+"-0", spare), c.follow(template.Name+"-1", home), c.follow(template.Name+"-2", home)}
	c.await("all members of "+template.Name+" are ready", func() bool { return c.isWhole(template) })

	for _, w := range members {
		w.exec("until [ -e /data/joined ]; do sleep 1; done")
	}
}

func (c cluster) isWhole(template v1.PodTemplateSpec) bool {
	return len(c.ReadyPods(rig.Namespace, template.Labels)) == quorumMembers
}

// logFirstFence shows whether this run has had the order of events that endangers the set.
func (c cluster) logFirstFence(cut time.Time) {
	c.t.Helper()
	c.t.Logf("member 0 is not ready %.1f s after the cut", time.Since(cut).Seconds())
	if at, began := c.Observer.First(cut, showsFence); began {
		c.t.Logf("the first fence began after %.1f s", at.Sub(cut).Seconds())
	}
}
