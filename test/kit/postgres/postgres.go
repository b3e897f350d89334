// Package postgres runs PostgreSQL on the rig's real nodes, under a client that numbers its commits, and
// checks afterwards that the database has every commit that it acknowledged.
package postgres

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// Image is the entry for rig.Config.Images.
const Image = "postgres"

// start is the container's script. cluster_name lets each row record which pod wrote it.
const start = `set -e
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
if [ ! -e /data/db ]; then
  rm -rf /data/new
  initdb --auth=trust --no-locale --data-checksums /data/new
  echo 'host all all 10.0.0.0/8 trust' >>/data/new/pg_hba.conf
  echo '` + CreateTable + `' | postgres --single -D /data/new postgres
  sync -f /data/new && mv /data/new /data/db && sync -f /data
fi
exec postgres -D /data/db -k /tmp -h 0.0.0.0 -c cluster_name=$POD_UID -c jit=off -c shared_buffers=16MB -c max_wal_size=64MB`

// Database is a StatefulSet of one pod, with a claim of the same name on a block volume.
type Database struct {
	Name   string
	Volume *v1.PersistentVolume

	world *rig.Rig
	class string
	load  *load
}

// Start creates the database and returns once it commits. It prefers node, if that is not empty. Its StorageClass
// has ext4, unless changed. The load runs until Stop is called or ctx ends.
func Start(ctx context.Context, world *rig.Rig, name, node string, changes ...func(*storagev1.StorageClass)) (*Database, error) {
	if node == "" {
		return StartWith(ctx, world, name, nil, changes...)
	}
	return StartWith(ctx, world, name, rig.Prefer(node), changes...)
}

// StartWith is Start with any affinity.
func StartWith(ctx context.Context, world *rig.Rig, name string, affinity *v1.Affinity, changes ...func(*storagev1.StorageClass)) (*Database, error) {
	_, err := world.NewClass(ctx, name, func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{"storage": "block", "csi.storage.k8s.io/fstype": "ext4"}
		for _, change := range changes {
			change(class)
		}
	})
	if err != nil {
		return nil, err
	}
	return create(ctx, &Database{Name: name, world: world, class: name, load: &load{}}, affinity, nil)
}

// Restore is like Start for a second database, from a ready VolumeSnapshot of db. Its Verify also requires
// each commit that db acknowledged before the snapshot was requested.
func (db *Database) Restore(ctx context.Context, name, snapshot string, requested time.Time) (*Database, error) {
	restored := &Database{Name: name, world: db.world, class: db.class, load: db.load.inherit(requested)}
	return create(ctx, restored, nil, func(claim *v1.PersistentVolumeClaim) {
		claim.Spec.Resources = db.world.Claim(rig.Namespace, db.Name).Spec.Resources
		rig.FromSnapshot(snapshot)(claim)
	})
}

func create(ctx context.Context, db *Database, affinity *v1.Affinity, change func(*v1.PersistentVolumeClaim)) (_ *Database, err error) {
	if _, err := db.world.NewClaim(ctx, db.Name, db.class, change); err != nil {
		return nil, err
	}
	if db.Volume, err = db.world.AwaitBound(ctx, rig.Namespace, db.Name); err != nil {
		return nil, err
	}
	if err := db.world.CreateStatefulSet(ctx, db.Name, template(db.Name, affinity)); err != nil {
		return nil, err
	}
	db.load.start(ctx, db)
	if _, _, err := db.AwaitSuccessor(ctx, &v1.Pod{}); err != nil {
		db.Stop()
		return nil, err
	}
	return db, nil
}

func template(name string, affinity *v1.Affinity) v1.PodTemplateSpec {
	const user = 999
	return v1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}},
		Spec: v1.PodSpec{
			Affinity: affinity,
			SecurityContext: &v1.PodSecurityContext{
				RunAsUser: new(int64(user)), FSGroup: new(int64(user)), FSGroupChangePolicy: new(v1.FSGroupChangeOnRootMismatch),
			},
			Containers: []v1.Container{{
				Name: "postgres", Image: "localhost/postgres:dev", Command: []string{"sh", "-c", start},
				Env:          []v1.EnvVar{{Name: "POD_UID", ValueFrom: &v1.EnvVarSource{FieldRef: &v1.ObjectFieldSelector{FieldPath: "metadata.uid"}}}},
				VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: "/data"}},
				ReadinessProbe: &v1.Probe{
					ProbeHandler: v1.ProbeHandler{TCPSocket: &v1.TCPSocketAction{Port: intstr.FromInt32(5432)}}, PeriodSeconds: 1,
				},
			}},
			Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{
				PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: name},
			}}},
		},
	}
}

// Pod returns the database's current pod, or nil.
func (db *Database) Pod() *v1.Pod { return db.world.Pod(rig.Namespace, db.Name+"-0") }

// AwaitSuccessor waits until a pod other than old commits, and returns it with its first commit.
func (db *Database) AwaitSuccessor(ctx context.Context, old *v1.Pod) (pod *v1.Pod, first Commit, err error) {
	err = db.world.Await(ctx, "a new pod of "+db.Name+" commits", func() (found bool) {
		if pod = db.Pod(); pod != nil && pod.UID != old.UID {
			first, _, found = db.CommitsOf(pod)
		}
		return found
	})
	return pod, first, err
}

// AwaitCommits waits until the current pod has acknowledged about n commits.
func (db *Database) AwaitCommits(ctx context.Context, n int64) error {
	pod := db.Pod()
	return db.world.Await(ctx, fmt.Sprintf("%s has made %d commits", pod.Name, n), func() bool {
		first, last, _ := db.CommitsOf(pod)
		return last.Number-first.Number >= n
	})
}

// Stop ends the load.
func (db *Database) Stop() { db.load.stop() }

// Verify stops the load, and checks that the database has each acknowledged commit, that no two pods wrote
// at once, and that pg_amcheck finds no damage. It returns the number of acknowledged commits.
func (db *Database) Verify(ctx context.Context) (int, error) {
	db.Stop()
	pod, err := db.world.AwaitRunning(ctx, db.Name+"-0", "")
	if err != nil {
		return 0, err
	}
	rows, err := run(db.client(ctx, pod, "psql", "--no-align", "--tuples-only", "--command=select number from commits"))
	if err != nil {
		return 0, fmt.Errorf("reading the commits: %w", err)
	}
	stored, err := ParseNumbers(rows)
	if err != nil {
		return 0, err
	}
	if _, err = run(db.client(ctx, pod, "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check")); err != nil {
		err = fmt.Errorf("pg_amcheck: %w", err)
	}
	commits := db.load.commits
	return len(commits), errors.Join(CheckStored(commits, stored), CheckOneWriter(commits), db.checkPublications(ctx), err)
}

// checkPublications also fails for a second publication that the driver refused, because other drivers allow it.
func (db *Database) checkPublications(ctx context.Context) error {
	ledger, err := db.world.Driver.Ledger(ctx)
	if err != nil {
		return fmt.Errorf("reading the driver's ledger: %w", err)
	}
	for _, entry := range ledger {
		if entry.Op == state.OpRefused {
			return fmt.Errorf("the attacher tried to attach volume %s to %s while another node had it", entry.Volume, entry.Node)
		}
	}
	return rig.CheckExclusive(ledger)
}

// client returns a command of PostgreSQL that connects to the pod from the pod's own node.
func (db *Database) client(ctx context.Context, pod *v1.Pod, program string, args ...string) *exec.Cmd {
	return db.world.Machine(pod.Spec.NodeName).Command(ctx, append([]string{
		"sh", "-c", `PGCONNECT_TIMEOUT=5 exec /usr/lib/postgresql/*/bin/$0 "$@" postgres`, program, "--host=" + pod.Status.PodIP, "--username=app",
	}, args...)...)
}

func run(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return string(out), nil
}
