//go:build integration && real

package iscsi

import (
	"context"
	"flag"
	"path/filepath"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/san"
	"github.com/ha-sidecar/ha-sidecar/test/kit/sandriver"
)

var release = flag.String("release", "", "commit in bin/released to test in place of the working tree")

const (
	fencedNode = "node-1"
	// readOnlyClass has the volumes of the bystanders. Their own mounts change no block.
	readOnlyClass = "read-only"
)

// world is a cluster of virtual nodes whose volumes are in a guest, without recheck_wwid.
type world struct {
	*rig.Rig
	guest  guest
	plugin string
	// bystanders are the volumes of readOnlyClass.
	bystanders []string
}

func clusterMode() rig.Config {
	return rig.Config{ClusterMode: true, Lax: true, Values: []string{"cluster.fences." + rig.Class + "=detach"}}
}

func startWorld(ctx context.Context, t *testing.T, model san.Model, cfg rig.Config) *world {
	t.Helper()
	cfg.Dir, cfg.Nodes, cfg.Replicas = rig.TempDir(t), 3, 1
	// The long lease keeps the leader on a slow machine.
	cfg.Values = slices.Concat(cfg.Values, rig.ReplicasAvoid(fencedNode),
		[]string{"failover.mode=enforce", "leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s"})
	w := &world{guest: startGuest(ctx, t, san.Config{Dir: cfg.Dir}), plugin: rig.Plugin}
	if *release != "" {
		dir := filepath.Join("released", *release)
		cfg.Release = rig.Release{Program: filepath.Join(dir, rig.Current.Program), Chart: filepath.Join("bin", dir, "source", rig.Current.Chart)}
		w.plugin = filepath.Join(dir, rig.Plugin)
	}
	driver := sandriver.New(rig.Driver, w.guest.SAN, model)
	t.Cleanup(func() { rig.Check(t, driver.Stop()) })
	var err error
	w.Rig, err = rig.StartWithDriver(ctx, cfg, driver)
	rig.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			w.guest.Stop() // a node cannot stop while a write hangs
		}
		rig.Check(t, w.Stop())
	})
	_, err = w.NewClass(ctx, rig.Class, nil)
	rig.Must(t, err)
	_, err = w.NewClass(ctx, readOnlyClass, func(c *storagev1.StorageClass) { c.MountOptions = []string{"ro"} })
	rig.Must(t, err)
	return w
}

// newDisk provisions a claim, and returns its volume as fencedNode would see it.
func (w *world) newDisk(ctx context.Context, t *testing.T, claim, class string) san.Disk {
	t.Helper()
	_, err := w.NewClaim(ctx, claim, class, nil)
	rig.Must(t, err)
	pv, err := w.AwaitBound(ctx, rig.Namespace, claim)
	rig.Must(t, err)
	return san.Disk{Volume: pv.Spec.CSI.VolumeHandle, Node: fencedNode}
}

// bindBystander binds a pod with a new volume to fencedNode, past the scheduler and so past any taint. It returns once
// Kubernetes has failed to attach the volume. If the array maps it instead, the test fails with the damage.
func (w *world) bindBystander(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	disk := w.newDisk(ctx, t, name, readOnlyClass)
	w.bystanders = append(w.bystanders, disk.Volume)
	template, err := rig.WriterPod(name, "")
	rig.Must(t, err)
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: template.Spec}
	pod.Spec.NodeName, pod.Spec.Containers[0].Command = fencedNode, []string{"sleep", "infinity"}
	pod.Spec.Tolerations = []v1.Toleration{{Operator: v1.TolerationOpExists}}
	_, err = w.Client.CoreV1().Pods(rig.Namespace).Create(ctx, pod, metav1.CreateOptions{})
	rig.Must(t, err)
	await(ctx, t, "Kubernetes has failed to attach the volume of "+name, func() bool {
		if lun := w.guest.luns(ctx, t)[disk]; lun != 0 {
			t.Errorf("the volume of %s is mapped to LUN %d of %s, which has a fenced mount", name, lun, fencedNode)
			w.awaitDamage(ctx, t, disk.Volume)
		}
		return len(w.Events(name, "FailedAttachVolume")) > 0
	})
}

// awaitDamage ends a test that has failed. multipathd checks the old paths every few seconds.
func (w *world) awaitDamage(ctx context.Context, t *testing.T, volume string) {
	t.Helper()
	await(rig.Context(t, 2*time.Minute), t, "the volume is damaged", func() bool {
		w.guest.wantUnchanged(ctx, t, volume)
		return false
	})
}

// wantBystandersUnharmed waits until the old mount is gone and one of them runs, since nothing can be damaged after that.
func (w *world) wantBystandersUnharmed(ctx context.Context, t *testing.T, fenced san.Disk, pod string) {
	t.Helper()
	w.awaitUnmounted(ctx, t, fenced)
	w.guest.wantUnchanged(ctx, t, w.bystanders...)
	_, err := w.AwaitRunning(ctx, pod, "")
	rig.Check(t, err)
	w.guest.wantUnchanged(ctx, t, w.bystanders...)
}

func (w *world) awaitUnmounted(ctx context.Context, t *testing.T, d san.Disk) {
	t.Helper()
	await(ctx, t, d.Node+" has unmounted the fenced volume", func() bool { return !w.guest.hasMap(ctx, t, d) })
}
