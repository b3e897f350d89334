//go:build integration

package killpoints

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// The database has two volumes, so that a kill can leave its closure half done.
const dataVolume, walVolume, databasePod = "data", "wal", "db-0"

var databaseVolumes = []string{dataVolume, walVolume}

const storageSecret = "storage"

// fenceKind is what differs between the fences of ha-sidecar cluster.
type fenceKind struct {
	name string
	lax  bool
	// prepare sets up the executor, which is the other project's program that calls the driver.
	prepare func(*fenceWorld, context.Context, *testing.T)
	// These are the writes of every move. The StatefulSet may delete the pod first, and Kubernetes may notice the detach first.
	leaderWrites, executorWrites []string
	// configMap has so many entries while a node is fenced.
	configMap string
	entries   int
	// checkLedger requires that the node had lost its access when the pod was deleted.
	checkLedger func(m *fenceMove, ctx context.Context, podDeleted time.Time)
}

// fenceWorld has ha-sidecar cluster and the executor behind proxies, and one database that moves from node to node.
type fenceWorld struct {
	*rig.Rig
	kind             fenceKind
	dir              string
	leader, executor victim
}

func startFenceWorld(t *testing.T, kind fenceKind) *fenceWorld {
	t.Helper()
	ctx, dir := rig.Context(t, startTimeout), rig.TempDir(t)
	w := &fenceWorld{kind: kind, dir: dir, Rig: rig.StartTest(ctx, t, rig.Config{
		Dir: dir, Log: os.Stderr, Nodes: 3, ClusterMode: true, Health: "none", Lax: kind.lax,
		Values: []string{
			"failover.mode=enforce", "failover.maxFailingNodes=100%", "failover.holdOff=1s", "health.confirmAfter=1s", "nodeMonitor.enabled=false",
			"leaderElection.leaseDuration=60s", "leaderElection.renewDeadline=50s", "cluster.fences.fenced=" + kind.name,
			"failover.fenceAddresses={InternalIP}",
		},
		SidecarArgs: []string{"--lease-grace=3s", "--suspect-for=2s", "--workload-free-moves=1000"},
		NodeArgs:    []string{"--lease-renew-interval=1s", "--lease-duration=16s"},
		ClusterArgs: []string{
			// Kubernetes soon attaches a volume again whose attachment has gone too early.
			"kube-controller-manager=--attach-detach-reconcile-sync-period=2s",
			"kube-controller-manager=--node-monitor-grace-period=12s", "kube-controller-manager=--node-monitor-period=1s",
		},
	})}
	w.prepareLeader(ctx, t)
	kind.prepare(w, ctx, t)
	rig.Must(t, w.revive(ctx))
	w.startDatabase(ctx, t)
	return w
}

func (w *fenceWorld) revive(ctx context.Context) error {
	return errors.Join(w.leader.revive(ctx), w.executor.revive(ctx))
}

// proxyFlag returns the flag that sends a victim's requests through a proxy.
func proxyFlag(t *testing.T, v *victim, cluster *rest.Config, kubeconfig string) string {
	t.Helper()
	proxy, err := startAPIProxy(v, distinctWriteOf, cluster)
	rig.Must(t, err)
	t.Cleanup(func() { v.kill(); proxy.Stop() })
	kubeconfig, err = proxy.Kubeconfig(kubeconfig)
	rig.Must(t, err)
	return "--kubeconfig=" + kubeconfig
}

func (w *fenceWorld) prepareLeader(ctx context.Context, t *testing.T) {
	t.Helper()
	kubeconfig, err := w.SidecarKubeconfig(ctx)
	rig.Must(t, err)
	proxied := proxyFlag(t, &w.leader, rest.AnonymousClientConfig(w.Cluster.RESTConfig()), kubeconfig)
	w.leader.start = func(ctx context.Context) (*process.Process, error) {
		if err := w.Client.CoordinationV1().Leases(rig.SidecarNamespace).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
			return nil, err
		}
		next, err := w.LaunchSidecar(ctx, proxied)
		if err != nil {
			return nil, err
		}
		return next.Process, nil
	}
}

// prepareExecutor lets a program of bin/ carry out the fence.
func (w *fenceWorld) prepareExecutor(t *testing.T, name string, args ...string) {
	t.Helper()
	program, err := rig.Program(name)
	rig.Must(t, err)
	args = append(args, proxyFlag(t, &w.executor, w.Cluster.RESTConfig(), w.Cluster.Kubeconfig()))
	w.executor.start = func(context.Context) (*process.Process, error) {
		log, err := os.OpenFile(filepath.Join(w.dir, "logs", name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return nil, err
		}
		return process.Start(process.Config{Path: program, Args: args, Log: log})
	}
}

// createVolume names a storage cluster and a secret, which the network fence needs.
func (w *fenceWorld) createVolume(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	handle, err := w.CreateVolumeIn(ctx, rig.Driver, "one", name)
	rig.Must(t, err)
	_, err = w.Client.CoreV1().PersistentVolumes().Create(ctx, &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: v1.PersistentVolumeSpec{
		AccessModes: []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}, Capacity: v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Gi")},
		StorageClassName: "fenced", ClaimRef: &v1.ObjectReference{Namespace: rig.Namespace, Name: name},
		PersistentVolumeSource: v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{
			Driver: rig.Driver, VolumeHandle: handle, VolumeAttributes: map[string]string{volume.ClusterParameter: "one"},
			ControllerExpandSecretRef: &v1.SecretReference{Namespace: rig.Namespace, Name: storageSecret},
		}},
	}}, metav1.CreateOptions{})
	rig.Must(t, err)
	_, err = w.NewClaim(ctx, name, "fenced", func(claim *v1.PersistentVolumeClaim) { claim.Spec.VolumeName = name })
	rig.Must(t, err)
}

func (w *fenceWorld) startDatabase(ctx context.Context, t *testing.T) {
	t.Helper()
	_, err := w.NewClass(ctx, "fenced", nil)
	rig.Must(t, err)
	for _, name := range databaseVolumes {
		w.createVolume(ctx, t, name)
	}
	template, err := rig.WriterPod(dataVolume, "")
	rig.Must(t, err)
	writer := &template.Spec.Containers[0]
	writer.Command = append(writer.Command, "--interval=100ms")
	writer.VolumeMounts = append(writer.VolumeMounts, v1.VolumeMount{Name: walVolume, MountPath: "/wal"})
	template.Spec.Volumes = append(template.Spec.Volumes, v1.Volume{
		Name: walVolume, VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: walVolume}},
	})
	_, err = w.RunStatefulSet(ctx, "db", template)
	rig.Must(t, err)
}
