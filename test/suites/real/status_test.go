//go:build integration && real

package real

import "github.com/ha-sidecar/ha-sidecar/test/kit/rig"

func (c cluster) status(args ...string) rig.Screen {
	c.t.Helper()
	screen, err := c.Status(c.ctx, args...)
	c.must(err)
	return screen
}

func statusOfOneReplica(c cluster) {
	w := c.startWorkloads("status", ext4)[0]
	// The replica is tied to one node, whose hold would keep it off.
	viewer := c.grantStatusStepByStep([]string{"HoldNotTolerated", "OneReplica"})
	c.status(viewer).Want(c.t, 0, "Protected in namespace "+rig.Namespace+": 1 of 1", "ha-sidecar beside "+rig.Driver, "! OneReplica")
	c.status(viewer, "-o=wide").Want(c.t, 0, "ha-sidecar beside "+rig.Driver, c.LeaderPod(c.ctx).Name, "1 of 1", "on node "+spare+" has no ready standby", "run two replicas")
	c.status(viewer, "pod/"+w.pod.Name).Want(c.t, 0, "were lost: would move (eviction)", "hung: would move (fence)")
	c.status(viewer, "node/"+home).Want(c.t, 0, "Stateful pods on node "+home+": 1")
	c.status(viewer, "node/absent").Want(c.t, 1, "no such node: absent")
	c.kubectl("delete", "clusterrolebinding", "viewer")
	c.kubectl("-n", rig.SidecarNamespace, "delete", "rolebinding", "viewer")
}

// The vendors' node plugins tolerate no hold, one power device is misspelt, and none is tested.
func (c cluster) wantStatusOfTheVendorsCluster() {
	viewer := c.grantStatusStepByStep([]string{"HoldNotTolerated", "PowerDeviceUnreachable", "PowerUnproven", "DeadNode:NoPowerFence"})
	c.status(viewer, "-o=wide").Want(c.t, 3, "ha-sidecar cluster", "If the volume were lost: 2 of 2", "If the machine hung: 0 of 2",
		"DaemonSet kube-system/driver-node", "DaemonSet kube-system/second-node", "add the toleration {key: fenced.ha-sidecar.io/cluster",
		"did not answer at the last check: node-3")
}

// grantStatusStepByStep checks that status says what a new user lacks, until it has the chart's two roles and gets
// the findings. It returns the flag with that user's credentials.
func (c cluster) grantStatusStepByStep(findings []string) (viewer string) {
	c.t.Helper()
	const subject = "--serviceaccount=" + rig.Namespace + ":viewer"
	leader, err := c.AwaitLeaderPod(c.ctx)
	c.must(err)
	role := leader.Spec.ServiceAccountName + "-status"
	c.kubectl("create", "serviceaccount", "viewer")
	kubeconfig, err := c.Cluster.ServiceAccountKubeconfig(c.ctx, rig.Namespace, "viewer")
	c.must(err)
	viewer = "--kubeconfig=" + kubeconfig
	c.status(viewer).Want(c.t, 1, `cannot list resource "leases"`, "--ha-sidecar-namespace")

	const advice = "you need to list pods, and to get and create pods/portforward, in namespace " + rig.SidecarNamespace
	c.kubectl("create", "clusterrolebinding", "viewer", subject, "--clusterrole="+rig.SidecarNamespace+":"+role)
	c.MustFind(c.ctx, c.t, []string{"Unreachable", "NotSurveyed"}, viewer, "-o=wide").Want(c.t, 1, `"pods/portforward"`, advice)

	c.kubectl("-n", rig.SidecarNamespace, "create", "rolebinding", "viewer", subject, "--role="+role)
	c.MustFind(c.ctx, c.t, findings, viewer)
	return viewer
}
