//go:build integration && real

package real

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// No machine has a power device, and the driver would allow a second writer. One database goes through all faults.
// Each hits the node that it is on, with any leader that runs there.
func TestPostgreSQLSurvivesAPulledCordBehindTheDetachFence(t *testing.T) {
	c := startCluster(t, rig.Config{
		ClusterMode: true, Lax: true, WithoutIPMI: true, Replicas: 2, Images: []string{postgres.Image}, Values: []string{"failover.nodeFailure=lease"},
		AttacherArgs: []string{rig.NoReconcile},
	})
	c.must(c.InstallCluster(c.ctx, nil))
	db, err := postgres.Start(rig.Context(t, 5*timeout), c.Rig, "db", home, rig.DeclareDetach)
	c.must(err)
	defer db.Stop()

	for _, fault := range []postgres.Fault{postgres.PowerOff, postgres.Freeze, postgres.Partition} {
		if !t.Run(string(fault), func(t *testing.T) { newCluster(t, c.Rig).surviveByDetach(db, fault) }) {
			return
		}
	}
	c = newCluster(t, c.Rig)
	c.verify(db)
	c.must(state.CheckOneWriter(c.ledger(), db.Volume.Spec.CSI.VolumeHandle))
}

// surviveByDetach fails the database's node, and brings it back. After a partition, it comes back dirty.
func (c cluster) surviveByDetach(db *postgres.Database, fault postgres.Fault) {
	c.must(db.AwaitCommits(c.ctx, 100))
	node := db.Pod().Spec.NodeName
	if fault == postgres.Partition {
		c.shell(node, `mkdir /run/leftover; mount --bind "$(awk '$2 ~ /globalmount$/ {print $2; exit}' /proc/mounts)" /run/leftover`)
	}
	f, err := db.Fail(c.ctx, fault)
	c.must(err)
	timeline, err := db.DetachFenced(c.ctx, f)
	c.must(err)
	c.t.Logf("%v; the last commit on %s was sent after %.1f s", timeline, node, f.Last.Sent.Sub(f.Began).Seconds())
	c.must(db.Repair(c.ctx, f))
	if fault == postgres.Partition {
		c.wantKeptOffUntilReboot(db, f)
	}
	c.must(db.AwaitReturn(c.ctx, f))
}

// wantKeptOffUntilReboot gives the volume to a pod on the dirty node that tolerates the hold. The database stops
// meanwhile, because Kubernetes itself would not attach a volume that is in use elsewhere.
func (c cluster) wantKeptOffUntilReboot(db *postgres.Database, f postgres.Failover) {
	const name = "tolerant"
	node, pods := f.Old.Spec.NodeName, c.Client.CoreV1().Pods(rig.Namespace)
	c.must(c.AwaitHeartbeat(c.ctx, node))
	c.kubectl("scale", "statefulset/"+db.Name, "--replicas=0")
	spec := idlePod(db.Name)
	spec.NodeName, spec.Tolerations = node, []v1.Toleration{{Operator: v1.TolerationOpExists}}
	_, err := pods.Create(c.ctx, &v1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec}, metav1.CreateOptions{})
	c.must(err)
	c.await("Kubernetes has tried to attach the volume", func() bool {
		return c.HasEvent(name, "FailedAttachVolume", "ValidatingAdmissionPolicy") || c.Attachment(db.Volume.Name, node) != nil
	})
	c.must(c.AwaitHeartbeat(c.ctx, node))
	for _, entry := range c.ledger() {
		if entry.Op == state.OpPublish && entry.Node == node && entry.Time.After(f.Began) {
			c.t.Fatalf("the volume was published to %s, which still has the old mount", node)
		}
	}
	if !rig.HasTaint(c.Node(node), volume.HoldKey(volume.ClusterName)) {
		c.t.Fatalf("%s was released with the old mount", node)
	}

	c.must(c.Machine(node).Reboot(c.ctx))
	_, err = c.AwaitRunning(c.ctx, name, "")
	c.must(err)
	c.kubectl("delete", "pod", name)
	c.kubectl("scale", "statefulset/"+db.Name, "--replicas=1")
	_, _, err = db.AwaitSuccessor(c.ctx, f.New)
	c.must(err)
}

// idlePod mounts a claim, and costs no CPU time.
func idlePod(claim string) v1.PodSpec {
	return v1.PodSpec{
		TerminationGracePeriodSeconds: new(int64(1)),
		Containers: []v1.Container{{
			Name: "idle", Image: "localhost/busybox:dev", Command: []string{"sleep", "inf"},
			VolumeMounts: []v1.VolumeMount{{Name: "data", MountPath: "/data"}},
		}},
		Volumes: []v1.Volume{{Name: "data", VolumeSource: v1.VolumeSource{
			PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}}},
	}
}
