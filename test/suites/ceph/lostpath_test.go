//go:build integration && real

package ceph

import (
	"context"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/ha-sidecar/ha-sidecar/test/kit/ceph"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// cutPath drops what the node itself sends to the monitors and to the addresses in its arguments. The node still
// forwards for its pods, so Ceph stays healthy. A reverse path filter would drop those pods' ARP requests.
const cutPath = `for filter in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$filter; done
for address in 10.78.1.200 10.78.2.200 10.78.3.200 "$@"; do busybox ip route replace blackhole $address table 7; done
busybox ip rule add iif lo table 7`

func TestPodsLeaveAReadyNodeThatHasLostItsPathToCeph(t *testing.T) {
	w := newWorld(rig.Context(t, setupBound+2*faultBound), t, allPatches(t)...)
	ctx := rig.Context(t, 2*faultBound)
	f := w.fail(ctx, w.lostPath())
	w.awaitMove(ctx, f)
	notReady := func(c v1.NodeCondition) bool { return c.Type == v1.NodeReady && c.Status != v1.ConditionTrue }
	if _, failed := w.Observer.First(f.began, func(c rig.Change) bool {
		node, ok := c.New.(*v1.Node)
		return ok && node.Name == f.node && slices.ContainsFunc(node.Status.Conditions, notReady)
	}); failed {
		t.Errorf("%s did not stay Ready, so its pods may have moved as those of a dead node", f.node)
	}
	w.repair(ctx, f)
	w.verify(ctx)
}

// lostPath returns a fault that cuts the mounts of a node off from the daemons that Ceph has now.
func (w *world) lostPath() fault {
	var daemons []string
	for _, pod := range w.ReadyPods(ceph.Namespace, labels.Set{"rook_cluster": ceph.Namespace}) {
		daemons = append(daemons, pod.Status.PodIP)
	}
	return fault{"lost path", script(cutPath, daemons...), script("busybox ip rule del iif lo table 7")}
}

// script returns a step of a fault that runs in a shell on the node.
func script(text string, args ...string) func(*rig.Machine, context.Context) error {
	return func(m *rig.Machine, ctx context.Context) error {
		_, err := m.Run(ctx, append([]string{"sh", "-ec", text, "sh"}, args...)...)
		return err
	}
}
