//go:build integration && real

package real

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

const (
	// twinClass is the StorageClass that startTwinCluster creates.
	twinClass = "twins"
	// mountTimeout is the value of volume.AnnotationMountTimeout, where a test sets it.
	mountTimeout = time.Minute
	// pluginControl is the flag of the node plugins that nodePlugin needs.
	pluginControl = "--control=unix:///storage/$(NODE_NAME).sock"
	// controllerControl is the flag of the driver's only controller that controllerPlugin needs.
	controllerControl = "--control=unix:///storage/controller.sock"
)

// twin is one of several equal workloads that meet the same fault. Twins differ in what ha-sidecar may do to them.
type twin struct {
	name        string
	node        string
	annotations map[string]string
}

var (
	covered     = twin{name: "covered", node: home}
	withTimeout = twin{name: "timeout", node: home, annotations: map[string]string{volume.AnnotationMountTimeout: mountTimeout.String()}}
	// optedOut shows what Kubernetes does alone. It has a node of its own, because it could veto a fence of home.
	optedOut = twin{name: "opted-out", node: spare, annotations: map[string]string{volume.ScopeKey: "disabled"}}
	// optedOutOnHome is for the faults of one node. It vetoes nothing where the fence takes single volumes away.
	optedOutOnHome = twin{name: optedOut.name, node: home, annotations: optedOut.annotations}

	allTwins = []twin{covered, withTimeout, optedOut}
)

// template returns the pod of the workload KIND-TWIN. It writes to a claim, and both have the workload's name.
func (tw twin) template(kind string) v1.PodTemplateSpec {
	name := kind + "-" + tw.name
	return v1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}, Annotations: tw.annotations},
		Spec:       writerPod(name, tw.node),
	}
}

// startTwinCluster starts three nodes with a storage fence, and with the default timers of Kubernetes and of failover.
// faultLasts is added to the test's timeout, and moreValues are set on the chart.
func startTwinCluster(t *testing.T, faultLasts time.Duration, moreValues ...string) cluster {
	t.Helper()
	t.Parallel()

	r := rig.StartTest(rig.Context(t, timeout), t, rig.Config{
		Real: true, Dir: rig.TempDir(t), Nodes: 3, Replicas: 1,
		FeatureGates:   "CSIVolumeHealth=false",
		DriverArgs:     []string{controllerControl},
		NodeDriverArgs: []string{pluginControl},
		Values: slices.Concat(rig.ReplicasAvoid(home, spare), []string{
			"failover.mode=enforce", "failover.fence=detach",
			// A slow machine must not cost the leader its Lease, because the next leader would restart its timers.
			"leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s",
		}, moreValues),
	})
	c := cluster{r, t, rig.Context(t, timeout+faultLasts)}
	t.Cleanup(func() { rig.Check(t, rig.CheckExclusive(c.ledger())) })

	_, err := c.NewClass(c.ctx, twinClass, func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{state.StorageParameter: state.StorageBlock}
	})
	c.must(err)
	return c
}

// nodePlugin returns a client that injects faults into the calls of a node's plugin.
func (c cluster) nodePlugin(node string) *simctl.Client {
	c.t.Helper()
	return c.dialPlugin(node)
}

// controllerPlugin returns a client that injects faults into the calls of the driver's controller.
func (c cluster) controllerPlugin() *simctl.Client {
	c.t.Helper()
	return c.dialPlugin("controller")
}

func (c cluster) dialPlugin(name string) *simctl.Client {
	c.t.Helper()
	plugin, err := simctl.Dial(filepath.Join(c.StateDir(), name+".sock"))
	c.must(err)

	c.t.Cleanup(plugin.Close)
	return plugin
}

// injectOn adds faults to a node's plugin. A call gets the first one that matches and is not used up.
func (c cluster) injectOn(node string, faults ...simctl.Fault) {
	c.t.Helper()
	plugin := c.nodePlugin(node)
	for _, fault := range faults {
		_, err := plugin.Inject(c.ctx, fault)
		c.must(err)
	}
}

// newVolume creates a claim, and returns the handle of its volume.
func (c cluster) newVolume(claim, class string) string {
	c.t.Helper()
	_, err := c.NewClaim(c.ctx, claim, class, nil)
	c.must(err)

	pv, err := c.AwaitBound(c.ctx, rig.Namespace, claim)
	c.must(err)
	return pv.Spec.CSI.VolumeHandle
}

// startSet creates a StatefulSet of one pod, which must be scheduled to node.
func (c cluster) startSet(template v1.PodTemplateSpec, node string) *workload {
	c.t.Helper()
	c.must(c.CreateStatefulSet(c.ctx, template.Name, template))
	return c.follow(template.Name+"-0", node)
}

// follow waits until a pod with one claim is scheduled, which must be to node, and returns it as a workload.
func (c cluster) follow(pod, node string) *workload {
	c.t.Helper()
	w := &workload{cluster: c}
	c.await(pod+" is scheduled", func() bool {
		w.pod = c.Pod(rig.Namespace, pod)
		return w.pod != nil && w.pod.Spec.NodeName != ""
	})
	if w.pod.Spec.NodeName != node {
		c.t.Fatalf("%s is on %s, want %s", pod, w.pod.Spec.NodeName, node)
	}

	w.name = w.pod.Labels["app"]
	for _, claim := range kube.ClaimNames(w.pod) {
		pv, err := c.AwaitBound(c.ctx, rig.Namespace, claim)
		c.must(err)
		w.pv = pv
	}
	return w
}

// startWorkingPod shows ha-sidecar that a class works on a node. Without such a pod, no mount timeout evicts anything.
func (c cluster) startWorkingPod(class, node string) {
	c.t.Helper()
	template := twin{name: "working", node: node}.template(class)
	c.newVolume(template.Name, class)
	c.startSet(template, node).awaitWrite()
}

// startControl starts a pod with a lasting claim on home. Its move shows that ha-sidecar has acted on that node.
func (c cluster) startControl() *workload {
	c.t.Helper()
	template := covered.template("control")
	c.newVolume(template.Name, twinClass)
	return c.startSet(template, home)
}

// awaitMovedOffHome waits until the next pod writes on another node, with the data of this one.
func (w *workload) awaitMovedOffHome() {
	w.t.Helper()
	writer := w.pod
	w.awaitNextPod()
	if w.pod.Spec.NodeName == home {
		w.t.Fatalf("%s is on %s again", w.pod.Name, home)
	}

	w.awaitTakeOver(writer)
}

// awaitListedAsDown waits until the leader lists the covered pods among the workloads as down. That shows that it has
// left them alone although it knows of them.
func (c cluster) awaitListedAsDown(workloads []*workload) {
	c.t.Helper()
	_, err := c.AwaitStatus(c.ctx, "the covered pods as down", func(s status.Status) bool {
		for _, w := range workloads {
			isListed := slices.ContainsFunc(s.Down, func(o status.Outage) bool { return o.Name == w.pod.Name })
			if w.pod.Annotations[volume.ScopeKey] == "" && !isListed {
				return false
			}
		}
		return len(s.Instances) == 1 && s.Instances[0].Acting
	})
	c.must(err)
}

// awaitUndisturbed is await, but it ends the test once a workload's pod has been deleted. A condition about that pod
// would otherwise only time out.
func (c cluster) awaitUndisturbed(workloads []*workload, what string, condition func() bool) {
	c.t.Helper()
	c.await(what, func() bool { return slices.ContainsFunc(workloads, (*workload).isDeleted) || condition() })
	c.wantSamePods(workloads)
}

func (w *workload) isDeleted() bool {
	pod := w.Pod(rig.Namespace, w.pod.Name)
	return pod == nil || pod.UID != w.pod.UID || pod.DeletionTimestamp != nil
}

// wantSamePods ends the test if a workload's pod has been deleted.
func (c cluster) wantSamePods(workloads []*workload) {
	c.t.Helper()
	for _, w := range workloads {
		if w.isDeleted() {
			c.t.Errorf("pod %s was deleted, and the driver did this with its volume: %v", w.pod.Name, w.effects())
		}
	}
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// awaitSamePodsReady waits until the pod that each workload has had from the start is ready.
func (c cluster) awaitSamePodsReady(workloads []*workload) {
	c.t.Helper()
	for _, w := range workloads {
		c.awaitUndisturbed(workloads, w.pod.Name+" is ready", func() bool { return len(c.ReadyPods(rig.Namespace, w.pod.Labels)) > 0 })
	}
}

// wantVolumeStayed checks that the driver has neither taken the volume from the pod's node nor given it to another.
func (w *workload) wantVolumeStayed() {
	w.t.Helper()
	var moves []string
	for _, entry := range w.ledger() {
		if entry.Volume == w.handle() && slices.Contains([]string{state.OpPublish, state.OpUnpublish, state.OpDelete}, entry.Op) {
			moves = append(moves, entry.Op+"@"+entry.Node)
		}
	}

	if want := []string{state.OpPublish + "@" + w.pod.Spec.NodeName}; !slices.Equal(moves, want) {
		w.t.Errorf("the driver did this with the volume of %s: %v, want %v", w.pod.Name, moves, want)
	}
}
