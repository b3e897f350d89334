//go:build integration

// Package mockdriver tests the chart and inject with a driver that we did not write: the mock in k8s.io/kubernetes.
package mockdriver

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// Helm runs in the repository's root.
	ourChart = "deploy/kubernetes/ha-sidecar"
	testdata = "test/suites/mockdriver/testdata/"

	// node is the only node, because the mock knows only one.
	node        = "node-1"
	testTimeout = 8 * time.Minute
)

// fixture is a cluster in which no driver is installed yet.
type fixture struct {
	*rig.Rig
	t    *testing.T
	mock csi.ControllerClient
}

// start starts a cluster whose node can run ha-sidecar, the mock and the named upstream sidecars.
func start(ctx context.Context, t *testing.T, sidecars ...string) *fixture {
	t.Helper()
	images := []string{"--image=registry.example.com/mockdriver=" + program(t, "mockdriver")}
	for _, name := range sidecars {
		images = append(images, "--image=registry.example.com/"+name+"="+program(t, name))
	}
	r, err := rig.StartEmpty(ctx, rig.Config{Dir: rig.TempDir(t), Nodes: 1, NodeArgs: images})
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, r.Stop()) })
	_, err = r.NewClass(ctx, rig.Class, rig.Expandable(false))
	rig.Must(t, err)

	conn, err := grpc.NewClient("unix://"+r.NodeNamed(node).PluginSocket(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	rig.Must(t, err)
	t.Cleanup(func() { rig.Check(t, conn.Close()) })
	return &fixture{Rig: r, t: t, mock: csi.NewControllerClient(conn)}
}

func program(t *testing.T, name string) string {
	t.Helper()
	path, err := rig.Program(name)
	rig.Must(t, err)
	return path
}

// freePort returns a port for a pod. The pods of virtual nodes share the machine's ports.
func freePort(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	rig.Must(t, listener.Close())
	_, port, err := net.SplitHostPort(listener.Addr().String())
	rig.Must(t, err)
	return port
}

func (f *fixture) helm(ctx context.Context, args ...string) {
	f.t.Helper()
	_, err := f.Helm(ctx, args...)
	rig.Must(f.t, err)
}

// atDriver returns the mock's record of a volume, or nil.
func (f *fixture) atDriver(ctx context.Context, pv *v1.PersistentVolume) *csi.Volume {
	f.t.Helper()
	list, err := f.mock.ListVolumes(ctx, &csi.ListVolumesRequest{})
	rig.Must(f.t, err)
	for _, entry := range list.GetEntries() {
		if entry.GetVolume().GetVolumeId() == pv.Spec.CSI.VolumeHandle {
			return entry.GetVolume()
		}
	}
	return nil
}

// wantAttached checks that the mock has the volume, and whether it is attached.
func (f *fixture) wantAttached(ctx context.Context, pv *v1.PersistentVolume, want bool) {
	f.t.Helper()
	volume := f.atDriver(ctx, pv)
	if volume == nil {
		f.t.Fatalf("the driver lacks the volume of claim %s", pv.Spec.ClaimRef.Name)
	}
	// The mock lists every volume as published. Only this key shows that it is.
	if _, got := volume.GetVolumeContext()[rig.Driver+"/dev"]; got != want {
		f.t.Fatalf("the volume of claim %s is attached at the driver: %v, want %v", pv.Spec.ClaimRef.Name, got, want)
	}
}

// provisionAndAttach creates a claim and a pod with the name, and waits until the pod runs.
func (f *fixture) provisionAndAttach(ctx context.Context, name string) *v1.PersistentVolume {
	f.t.Helper()
	rig.Must(f.t, f.AwaitNodeReady(ctx, node))
	pv, err := f.Provision(ctx, name)
	rig.Must(f.t, err)
	template, err := rig.WriterPod(name, "")
	rig.Must(f.t, err)
	_, err = f.Client.CoreV1().Pods(rig.Namespace).Create(ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: template.Spec}, metav1.CreateOptions{})
	rig.Must(f.t, err)
	_, err = f.AwaitRunning(ctx, name, "")
	rig.Must(f.t, err)
	f.wantAttached(ctx, pv, true)
	return pv
}

// detachAndDelete undoes provisionAndAttach, and checks each step in Kubernetes and at the driver.
func (f *fixture) detachAndDelete(ctx context.Context, pv *v1.PersistentVolume) {
	f.t.Helper()
	name := pv.Spec.ClaimRef.Name
	rig.Must(f.t, f.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, name, metav1.DeleteOptions{}))
	f.MustAwait(ctx, f.t, "pod "+name+" and its VolumeAttachment are gone", func() bool {
		return f.Pod(rig.Namespace, name) == nil && f.Attachment(pv.Name, node) == nil
	})
	f.wantAttached(ctx, pv, false)

	rig.Must(f.t, f.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Delete(ctx, name, metav1.DeleteOptions{}))
	f.MustAwait(ctx, f.t, "claim "+name+" and its PersistentVolume are gone", func() bool {
		return f.Claim(rig.Namespace, name) == nil && f.PV(pv.Name) == nil
	})
	if f.atDriver(ctx, pv) != nil {
		f.t.Errorf("the driver still has the volume of claim %s", name)
	}
}
