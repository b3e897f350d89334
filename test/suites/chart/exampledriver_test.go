//go:build integration

package chart

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// exampleDriver is a cluster for the chart deploy/kubernetes/example-driver. Its methods stop the test on error.
type exampleDriver struct {
	*rig.Rig
	t *testing.T
}

func TestExampleDriverTakesTheSidecarAndGoesBack(t *testing.T) {
	ctx := rig.Context(t, 8*time.Minute)
	d := startExampleDriver(ctx, t)

	d.upgrade(ctx)
	d.awaitController(ctx, "driver", "csi-provisioner", "csi-attacher")
	d.bindAndAttach(ctx, "before")

	// The pods of virtual nodes share the machine's network, where the default ports may be in use.
	ports := fmt.Sprintf("--set=haSidecar.listenOnPodIP=true,haSidecar.sidecar.httpPort=%[1]d,haSidecar.nodeMonitor.httpPort=%[1]d", d.freePort())
	d.upgrade(ctx, "--set=haSidecar.enabled=true,haSidecar.sidecar.image.repository=ha-sidecar", ports)
	d.awaitController(ctx, "driver", "ha-sidecar")
	d.bindAndAttach(ctx, "with")

	d.upgrade(ctx, "--set=haSidecar.enabled=false")
	d.awaitController(ctx, "driver", "csi-provisioner", "csi-attacher")
	d.bindAndAttach(ctx, "after")
}

// startExampleDriver starts a cluster with one node, which can run all images of the chart.
func startExampleDriver(ctx context.Context, t *testing.T) *exampleDriver {
	t.Helper()
	var images []string
	for _, name := range []string{"csi-provisioner", "csi-attacher"} {
		program, err := rig.Program(name)
		must(t, err)
		images = append(images, "--image="+name+"="+program)
	}

	r, err := rig.StartEmpty(ctx, rig.Config{Dir: rig.TempDir(t), Nodes: 1, NodeArgs: images})
	must(t, err)
	t.Cleanup(func() { rig.Check(t, r.Stop()) })
	return &exampleDriver{Rig: r, t: t}
}

func (d *exampleDriver) freePort() int {
	d.t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(d.t, err)
	must(d.t, listener.Close())
	return listener.Addr().(*net.TCPAddr).Port
}

// upgrade installs or upgrades the release, and waits until its pods are ready.
func (d *exampleDriver) upgrade(ctx context.Context, flags ...string) {
	d.t.Helper()
	args := []string{
		"upgrade", "--install", "example", "deploy/kubernetes/example-driver", "--create-namespace", "--wait", "--timeout=8m",
		"--set=controller.replicas=1", "--set=driver.storageDir=" + d.StateDir(),
	}
	_, err := d.Helm(ctx, append(args, flags...)...)
	must(d.t, err)
}

// awaitController waits until the controller has only one pod, with exactly these containers. Whatever happens to a
// volume afterwards is therefore their work.
func (d *exampleDriver) awaitController(ctx context.Context, containers ...string) {
	d.t.Helper()
	d.MustAwait(ctx, d.t, fmt.Sprintf("the controller's only pod runs %v", containers), func() bool {
		pods := slices.DeleteFunc(d.InstalledPods(), func(pod *v1.Pod) bool { return pod.Labels["app"] != "example-controller" })
		return len(pods) == 1 && slices.EqualFunc(pods[0].Spec.Containers, containers, func(c v1.Container, name string) bool { return c.Name == name })
	})
}

// bindAndAttach creates a claim and a pod with the name, and waits until the pod runs with the attached volume.
func (d *exampleDriver) bindAndAttach(ctx context.Context, name string) {
	d.t.Helper()
	pv, err := d.Provision(ctx, name)
	must(d.t, err)

	writer, err := rig.WriterPod(name, "")
	must(d.t, err)
	_, err = d.Client.CoreV1().Pods(rig.Namespace).Create(ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: writer.Spec}, metav1.CreateOptions{})
	must(d.t, err)
	pod, err := d.AwaitRunning(ctx, name, "")
	must(d.t, err)

	d.MustAwait(ctx, d.t, "the volume of claim "+name+" is attached", func() bool {
		attachment := d.Attachment(pv.Name, pod.Spec.NodeName)
		return attachment != nil && attachment.Status.Attached
	})
}
