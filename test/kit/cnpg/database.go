package cnpg

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// manifest leaves the probes, the budgets and the timers of a failover at their defaults. The image has the user 999,
// and no JIT compiler. By default, an old primary would wait 3 minutes for the client that it lost in a partition.
const manifest = `apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: %s, namespace: %s}
spec:
  instances: %d
  imageName: localhost/cnpg-postgres:%s
  imagePullPolicy: Never
  smartShutdownTimeout: 10
  postgresUID: 999
  postgresGID: 999
  storage: {size: 1Gi, storageClass: %s}
  affinity: %s
  bootstrap: {initdb: {dataChecksums: true, postInitApplicationSQL: [%q]}}
  postgresql:
    parameters: {jit: "off", shared_buffers: 16MB, max_wal_size: 128MB, wal_keep_size: 128MB}
    pg_hba: [host all all 10.0.0.0/8 trust]
`

// checkEvery is for what no cache has.
const checkEvery = 500 * time.Millisecond

// Config of a Database.
type Config struct {
	Name, Class string
	Instances   int
	// Affinity may be nil. Only its node affinity counts.
	Affinity *v1.Affinity
}

// Database is a Cluster of CloudNativePG. Its replication is asynchronous.
type Database struct {
	Config

	world  *rig.Rig
	client *client
}

// clusterStatus is the part of a Cluster's status that matters here.
type clusterStatus struct {
	Phase          string `json:"phase"`
	CurrentPrimary string `json:"currentPrimary"`
	TargetPrimary  string `json:"targetPrimary"`
}

// Create creates the Cluster, and does not wait for it. The client runs until Stop is called or ctx ends.
func (o *Operator) Create(ctx context.Context, cfg Config) (*Database, error) {
	c, err := newClient(o.world, cfg.Name+"-rw")
	if err != nil {
		return nil, err
	}
	var affinity v1.Affinity
	if cfg.Affinity != nil {
		affinity.NodeAffinity = cfg.Affinity.NodeAffinity
	}
	encoded, err := json.Marshal(affinity)
	if err == nil {
		err = apply(ctx, o.world, fmt.Sprintf(manifest, cfg.Name, rig.Namespace, cfg.Instances, c.version, cfg.Class, encoded, postgres.CreateTable))
	}
	if err != nil {
		return nil, fmt.Errorf("creating Cluster %s: %w", cfg.Name, err)
	}
	c.start(ctx)
	return &Database{Config: cfg, world: o.world, client: c}, nil
}

// Stop ends the client.
func (db *Database) Stop() { db.client.stop() }

// Pods returns the instances that are ready.
func (db *Database) Pods() []*v1.Pod {
	return db.world.ReadyPods(rig.Namespace, labels.Set{"cnpg.io/cluster": db.Name, "cnpg.io/podRole": "instance"})
}

// Primary returns the instance behind the Service for writes, or nil.
func (db *Database) Primary() *v1.Pod {
	endpoint, _ := db.client.endpoint()
	return db.find(func(pod *v1.Pod) bool { return pod.UID == endpoint.Pod })
}

func (db *Database) find(match func(*v1.Pod) bool) *v1.Pod {
	pods := db.Pods()
	if i := slices.IndexFunc(pods, match); i >= 0 {
		return pods[i]
	}
	return nil
}

// VolumeOf returns the handle of an instance's volume, whose claim has the name of the pod.
func (db *Database) VolumeOf(pod *v1.Pod) string {
	return db.world.VolumeOf(pod.Name).Spec.CSI.VolumeHandle
}

// AwaitHealthy waits until the operator calls the Cluster healthy, every replica streams, and the client commits.
// It returns the primary.
func (db *Database) AwaitHealthy(ctx context.Context) (primary *v1.Pod, err error) {
	since := time.Now()
	var status clusterStatus
	if wait.PollUntilContextCancel(ctx, checkEvery, true, func(ctx context.Context) (bool, error) {
		status, err = db.status(ctx)
		primary = db.Primary()
		if err != nil || status.Phase != "Cluster in healthy state" || len(db.Pods()) != db.Instances ||
			primary == nil || primary.Name != status.TargetPrimary || !db.LastCommit().Sent.After(since) {
			return false, nil //nolint:nilerr // the next check may succeed
		}
		var replicas string
		replicas, err = db.client.query(ctx, "select count(*) from pg_stat_replication where state = 'streaming'")
		return strings.TrimSpace(replicas) == fmt.Sprint(db.Instances-1), nil
	}) != nil {
		return nil, fmt.Errorf("waiting until %s is healthy: %w; it has %+v and %d ready pods; the last error was %v",
			db.Name, context.Cause(ctx), status, len(db.Pods()), err) //nolint:errorlint // err may be nil
	}
	return primary, nil
}

// Arrange gives each instance a node of its own, and makes the one on the node the primary. It needs as many
// instances as nodes. It returns the primary.
func (db *Database) Arrange(ctx context.Context, node string) (*v1.Pod, error) {
	for {
		primary, err := db.AwaitHealthy(ctx)
		if err != nil {
			return nil, err
		}
		// The anti-affinity is soft, so an instance that was moved stays beside another one.
		if crowded := db.find(func(replica *v1.Pod) bool { return replica.UID != primary.UID && db.sharesNode(replica) }); crowded != nil {
			err = db.recreate(ctx, crowded)
		} else if primary.Spec.NodeName == node {
			return primary, nil
		} else if target := db.find(func(pod *v1.Pod) bool { return pod.Spec.NodeName == node }); target != nil {
			err = db.switchOver(ctx, target)
		}
		if err != nil {
			return nil, err
		}
	}
}

func (db *Database) sharesNode(pod *v1.Pod) bool {
	return db.find(func(other *v1.Pod) bool { return other.UID != pod.UID && other.Spec.NodeName == pod.Spec.NodeName }) != nil
}

func (db *Database) recreate(ctx context.Context, pod *v1.Pod) error {
	if err := db.world.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{}); err != nil {
		return fmt.Errorf("deleting pod %s: %w", pod.Name, err)
	}
	_, err := db.world.AwaitRunning(ctx, pod.Name, string(pod.UID))
	return err
}

// switchOver writes what "kubectl cnpg promote" does.
func (db *Database) switchOver(ctx context.Context, to *v1.Pod) error {
	patch := fmt.Appendf(nil, `{"status": {"targetPrimary": %q, "targetPrimaryTimestamp": %q, "phase": "Switchover in progress"}}`,
		to.Name, time.Now().Format(metav1.RFC3339Micro))
	if _, err := db.clusters().Patch(ctx, db.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status"); err != nil {
		return fmt.Errorf("promoting %s: %w", to.Name, err)
	}
	return nil
}

func (db *Database) status(ctx context.Context) (clusterStatus, error) {
	var cluster struct {
		Status clusterStatus `json:"status"`
	}
	object, err := db.clusters().Get(ctx, db.Name, metav1.GetOptions{})
	if err == nil {
		err = runtime.DefaultUnstructuredConverter.FromUnstructured(object.Object, &cluster)
	}
	if err != nil {
		return clusterStatus{}, fmt.Errorf("reading Cluster %s: %w", db.Name, err)
	}
	return cluster.Status, nil
}

func (db *Database) clusters() dynamic.ResourceInterface {
	return db.world.Dynamic.Resource(schema.GroupVersionResource{Group: "postgresql.cnpg.io", Version: "v1", Resource: "clusters"}).Namespace(rig.Namespace)
}
