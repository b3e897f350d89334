//go:build integration && real

package real

import (
	"errors"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/manual"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// injectedChart is a vendor's chart. The test has it run the controller as a StatefulSet, which stops the old pod
	// before it starts the new one.
	injectedChart      = "test/suites/lifecycle/testdata/vendorchart"
	injectedController = "statefulset/sim-controller"
	injectedPod        = "sim-controller-0"
)

// These are the flags of inject. No registry answers on a node's localhost.
var (
	rightImage = []string{"--image=localhost/ha-sidecar:dev"}
	wrongImage = []string{"--image=localhost/ha-sidecar:mistyped"}
)

func TestWrongImageIsRefusedOrRepaired(t *testing.T) {
	for _, helm := range manual.Helms {
		t.Run(helm.Name, func(t *testing.T) {
			t.Parallel()
			d := installVendorDriver(t, helm)
			writer := d.startWorkloads("before", ext4)[0]

			t.Log("A wrong image fails the first command, and leaves the controller alone.")
			d.wantFirstCommandRefused()
			d.startWorkloads("refused", ext4)

			t.Log("The second command alone stops the controller, and an upgrade without the post-renderer repairs it.")
			d.injectWrongImage()
			d.must(d.user.UpgradeDriver(d.ctx, injectedChart))
			d.replaceStuckPod("csi-attacher")
			d.startWorkloads("upgraded", ext4)

			t.Log("Both commands work with the right image.")
			// Helm reuses the values of a failed installation, and so the short timeout.
			d.must(d.user.InstallOurChart(d.ctx, injectedChart, rightImage, "--set=deployment.imageTest.timeoutSeconds=180"))
			d.must(d.user.Inject(d.ctx, injectedChart, rightImage))
			d.awaitControllerWith("ha-sidecar")

			t.Log("A rollback repairs a wrong image too, and brings the right one back.")
			d.injectWrongImage()
			_, err := d.user.Helm(d.ctx, "rollback", manual.DriverRelease)
			d.must(err)
			d.replaceStuckPod("ha-sidecar")
			d.startWorkloads("rolled-back", ext4)

			writer.wantUndisturbed()
		})
	}
}

// vendorDriver is a cluster with the driver of injectedChart.
type vendorDriver struct {
	cluster
	user *manual.User
}

// installVendorDriver starts a cluster whose only node is home.
func installVendorDriver(t *testing.T, helm manual.Helm) vendorDriver {
	t.Helper()
	r, err := rig.StartEmpty(rig.Context(t, timeout), rig.Config{
		Dir: rig.TempDir(t), Nodes: 1, Real: true, Images: []string{"csi-provisioner", "csi-attacher"},
		FeatureGates: "CSIVolumeHealth=false", NodeArgs: []string{"--node-status-update-frequency=2s"},
	})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, r.Stop()) })

	d := vendorDriver{cluster: cluster{r, t, rig.Context(t, 2*timeout)}}
	d.user, err = manual.NewUser(d.ctx, r, helm, t.TempDir())
	d.must(err)

	_, err = d.user.Helm(d.ctx, "install", manual.DriverRelease, injectedChart, "--create-namespace", "--set=tag=dev,node.kubelet=true,controller.kind=StatefulSet")
	d.must(err)
	d.awaitControllerWith("csi-attacher")
	d.must(d.AwaitNodeReady(d.ctx, home))
	return d
}

func (d vendorDriver) wantFirstCommandRefused() {
	d.t.Helper()
	before := d.Pod(rig.SidecarNamespace, injectedPod)

	err := d.user.InstallOurChart(d.ctx, injectedChart, wrongImage, "--set=deployment.imageTest.timeoutSeconds=15")
	failure, failed := errors.AsType[*manual.Error](err)
	if !failed || !strings.Contains(failure.Stderr, "image-test") {
		d.t.Fatalf("the first command ended with %v, want an error that names the image test", err)
	}
	d.t.Logf("The user reads: %s", failure.Stderr)

	after, err := d.Client.CoreV1().Pods(rig.SidecarNamespace).Get(d.ctx, injectedPod, metav1.GetOptions{})
	d.must(err)
	if after.UID != before.UID || after.DeletionTimestamp != nil {
		d.t.Errorf("pod %s was deleted", injectedPod)
	}
}

// injectWrongImage runs the second command, and waits until the kubelet has failed to pull the image.
func (d vendorDriver) injectWrongImage() {
	d.t.Helper()
	d.must(d.user.Inject(d.ctx, injectedChart, wrongImage))
	d.await("the kubelet cannot pull the image of "+injectedPod, func() bool {
		pod := d.Pod(rig.SidecarNamespace, injectedPod)
		return pod != nil && slices.ContainsFunc(pod.Status.ContainerStatuses, cannotPull)
	})

	if out, err := d.user.Kubectl(d.ctx, "rollout", "status", injectedController, "--timeout=2s"); err == nil {
		d.t.Fatalf("the rollout of the wrong image has succeeded: %s", out)
	}
}

func cannotPull(container v1.ContainerStatus) bool {
	waiting := container.State.Waiting
	return waiting != nil && slices.Contains([]string{"ErrImagePull", "ImagePullBackOff"}, waiting.Reason)
}

// replaceStuckPod ends the way back. A StatefulSet does not replace a pod that has never been Ready.
func (d vendorDriver) replaceStuckPod(container string) {
	d.t.Helper()
	_, err := d.user.Kubectl(d.ctx, "delete", "pod", injectedPod)
	d.must(err)
	d.awaitControllerWith(container)
}

// awaitControllerWith waits for the rollout, and until the controller's pod is ready with the container.
func (d vendorDriver) awaitControllerWith(container string) {
	d.t.Helper()
	_, err := d.user.Kubectl(d.ctx, "rollout", "status", injectedController)
	d.must(err)

	d.await("the controller is ready with "+container, func() bool {
		pods := d.ReadyPods(rig.SidecarNamespace, map[string]string{"app": "sim-controller"})
		return len(pods) == 1 && slices.ContainsFunc(pods[0].Spec.Containers, func(c v1.Container) bool { return c.Name == container })
	})
}
