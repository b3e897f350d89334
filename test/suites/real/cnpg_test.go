//go:build integration && real

package real

import (
	"flag"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/controller/replacer"
	"github.com/ha-sidecar/ha-sidecar/test/kit/cnpg"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

var (
	withoutHASidecar = flag.Bool("without-ha-sidecar", false, "measure CloudNativePG with Kubernetes alone")
	rounds           = flag.Int("rounds", 1, "how often CloudNativePG gets each fault")
	busyOperator     = flag.Bool("busy-operator", false, "have CloudNativePG reconcile just before each fault")
	moreValues       = flag.String("set", "", "further values of the chart under CloudNativePG, as for helm --set")
)

const (
	// bystander never fails. It runs ha-sidecar, the driver's controller and, as a rule, the operator.
	bystander = "node-3"
	// patience ends an outage that only a repair of the node would end.
	patience = 2 * time.Minute
)

// operated is a cluster with CloudNativePG and two of its databases.
type operated struct {
	cluster
	operator           *cnpg.Operator
	single, replicated *cnpg.Database
}

// Each fault hits both primaries at once. The timers of Kubernetes and CloudNativePG have their defaults, and so have
// those with which ha-sidecar finds a failure. No time makes the test fail.
func TestCloudNativePGCommitsAgainAfterEachFault(t *testing.T) {
	o := startOperated(t)
	for _, c := range []struct {
		name         string
		fault        postgres.Fault
		withOperator bool
	}{
		{name: "partition", fault: postgres.Partition},
		{name: "lost-path", fault: postgres.LostPath},
		{name: "pulled-cord", fault: postgres.PowerOff},
		{name: "dead-kubelet", fault: postgres.DeadKubelet},
		{name: "hung-kubelet", fault: postgres.HungKubelet},
		{name: "operator-too", fault: postgres.PowerOff, withOperator: true},
	} {
		for range *rounds {
			if !t.Run(c.name, func(t *testing.T) {
				o.cluster = cluster{o.Rig, t, rig.Context(t, 3*timeout)}
				o.survive(c.fault, c.withOperator)
			}) {
				return
			}
		}
	}
}

func startOperated(t *testing.T) (o operated) {
	t.Parallel()
	values := append(rig.ReplicasAvoid(home, spare), "failover.mode=enforce", "failover.overridePDB=true")
	if *moreValues != "" {
		values = append(values, *moreValues)
	}
	ctx := rig.Context(t, 3*timeout)
	o.cluster = cluster{t: t, ctx: ctx, Rig: rig.StartTest(ctx, t, rig.Config{
		Real: true, ClusterMode: true, Lax: true, WithoutIPMI: true, Services: true, VendorNode: bystander, Dir: rig.TempDir(t),
		Nodes: 3, Replicas: 1, Images: cnpg.Images(), FeatureGates: "CSIVolumeHealth=false", Values: values,
		SidecarArgs: []string{"--suspect-for=" + suspectFor.String(), "--workload-free-moves=1000"},
	})}
	if !*withoutHASidecar {
		o.must(o.InstallCluster(ctx, nil))
	}
	class, err := o.NewClass(ctx, "block", func(class *storagev1.StorageClass) {
		class.Parameters = map[string]string{"storage": "block", "csi.storage.k8s.io/fstype": "ext4"}
		rig.DeclareDetach(class)
	})
	o.must(err)
	o.operator, err = cnpg.Install(ctx, o.Rig, bystander)
	o.must(err)
	create := func(cfg cnpg.Config) *cnpg.Database {
		db, err := o.operator.Create(t.Context(), cfg)
		o.must(err)
		t.Cleanup(db.Stop)
		return db
	}
	o.single = create(cnpg.Config{Name: "one", Class: class.Name, Instances: 1, Affinity: rig.Require(home, spare)})
	o.replicated = create(cnpg.Config{Name: "three", Class: class.Name, Instances: 3})
	return o
}

// survive fails the node of both primaries, and repairs it once they commit elsewhere.
func (o operated) survive(fault postgres.Fault, withOperator bool) {
	single, replicated := o.arrange(withOperator)
	node, operator := single.Spec.NodeName, o.operator.Pod()
	inject, repair := fault.Steps(o.Rig, node, o.single.VolumeOf(single), o.replicated.VolumeOf(replicated))
	// The Lease is then equally old in every run.
	o.must(o.AwaitHeartbeat(o.ctx, node))
	began := time.Now()
	o.must(inject(o.ctx))
	o.logOutage(o.single, single, began)
	o.logOutage(o.replicated, replicated, began)
	if !*withoutHASidecar {
		// Kubernetes replaces it too, but only after five minutes.
		if withOperator && !o.HasEvent(operator.Name, replacer.ReasonReplaced, "") {
			o.t.Errorf("ha-sidecar has not replaced the operator's pod %s", operator.Name)
		}
		// The promotion needs no move. The old primary must return as a replica while its node is still broken.
		_, err := o.replicated.AwaitHealthy(o.ctx)
		o.must(err)
		o.t.Logf("all three instances work after %.0f s", time.Since(began).Seconds())
	}

	o.must(repair(o.ctx))
	if *withoutHASidecar && fault == postgres.LostPath {
		// The filesystems have shut down, and nothing else would mount them again.
		o.must(o.Machine(node).Reboot(o.ctx))
	}
	o.must(o.AwaitBack(o.ctx, node))
	o.must(o.verifyCommits(o.single))
	if lost := o.verifyCommits(o.replicated); lost != nil {
		o.t.Logf("the promoted replica was behind: %v", lost)
	}
	o.must(rig.CheckExclusive(o.ledger()))
	o.must(state.CheckOneWriter(o.ledger(), o.single.VolumeOf(single)))
}

// arrange returns the two primaries, once they are on one node and all is healthy.
func (o operated) arrange(withOperator bool) (single, replicated *v1.Pod) {
	single, err := o.single.AwaitHealthy(o.ctx)
	o.must(err)
	node := bystander
	if withOperator {
		node = single.Spec.NodeName
	}
	o.must(o.operator.MoveTo(o.ctx, node))
	replicated, err = o.replicated.Arrange(o.ctx, single.Spec.NodeName)
	o.must(err)
	if !*withoutHASidecar {
		o.must(o.AwaitInstalled(o.ctx))
	}
	prepare := o.operator.AwaitIdle
	if *busyOperator {
		prepare = o.operator.Wake
	}
	o.must(prepare(o.ctx, replicated))
	o.must(prepare(o.ctx, single))
	return single, replicated
}

func (o operated) logOutage(db *cnpg.Database, primary *v1.Pod, began time.Time) {
	o.t.Helper()
	var limit time.Duration
	if *withoutHASidecar {
		limit = patience
	}
	outage, err := db.AwaitSuccessor(o.ctx, primary, began, limit)
	o.t.Logf("%s, from %s: %v; load %s", db.Name, began.UTC().Format(time.TimeOnly), outage, strings.Fields(readFile("/proc/loadavg"))[0])
	o.must(err)
}

// verifyCommits returns which acknowledged commits the healthy database lacks.
func (o operated) verifyCommits(db *cnpg.Database) (lost error) {
	o.t.Helper()
	_, err := db.AwaitHealthy(o.ctx)
	o.must(err)
	verification, err := db.Verify(o.ctx)
	o.must(err)
	if verification.Lost == nil {
		o.t.Logf("%s has all %d acknowledged commits", db.Name, verification.Acknowledged)
	}
	return verification.Lost
}
