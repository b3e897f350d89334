//go:build integration && real

package durability

import (
	"cmp"
	"context"
	"flag"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	runsWithDefaults = flag.Int("runs-with-defaults", 0, "number of power cuts on three machines in the cases with the defaults; 0 for as many as -runs")
	etcdTimers       = flag.String("etcd", "k3s", "whose timers etcd has on three machines: k3s or default")
	logsDir          = flag.String("logs", "", "absolute path of a directory that keeps the logs of the three machines, in CASE/NODE")
)

// etcdArgs has the values of -etcd.
var etcdArgs = map[string][]string{
	"default": nil,
	"k3s":     {"etcd=--heartbeat-interval=500", "etcd=--election-timeout=5000"},
}

// setup is a case of the benchmark on three machines.
type setup struct {
	name string
	// clusterMode runs `ha-sidecar cluster` beside external-attacher, and not the sidecar.
	clusterMode bool
	// silence is the value of failover.nodeFailure, or "" for the default.
	silence string
	kubelets
}

// threeMachines is a cluster whose three nodes also run the control plane, with a database that commits.
type threeMachines struct {
	*rig.Rig
	setup
	t  *testing.T
	db *postgres.Database
	// deployed has the elections of ha-sidecar, and of external-attacher if it runs.
	deployed []rig.Election
	// builtIn has the elections of kube-controller-manager and kube-scheduler.
	builtIn []rig.Election
	// wholeSince is when the machine of the previous cut was released.
	wholeSince time.Time
}

// This cuts the power of the database's machine, which also runs a third of the control plane. All timers of Kubernetes
// have their defaults, unless a case has quick kubelets. No time makes it fail.
func TestPowerCutsOnThreeMachines(t *testing.T) {
	if *runs < 1 || *runsWithDefaults < 0 {
		t.Fatal("give at least one run")
	}
	if _, known := etcdArgs[*etcdTimers]; !known {
		t.Fatalf("-etcd=%s: give k3s or default", *etcdTimers)
	}

	for _, s := range []setup{
		{name: "cluster-quick", clusterMode: true, silence: "5s", kubelets: quickKubelets},
		{name: "sidecar-quick", silence: "5s", kubelets: quickKubelets},
		{name: "cluster-lease", clusterMode: true, silence: "lease"},
		{name: "sidecar-lease", silence: "lease"},
		{name: "cluster-38s", clusterMode: true, silence: "38s"},
		{name: "sidecar-38s", silence: "38s"},
		{name: "cluster-defaults", clusterMode: true},
		{name: "sidecar-defaults"},
	} {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			s.measure(t)
		})
	}
}

func (s setup) measure(t *testing.T) {
	count := *runs
	if s.silence == "" {
		count = cmp.Or(*runsWithDefaults, *runs)
	}
	ctx := rig.Context(t, time.Duration(count+2)*faultBound)

	began := time.Now()
	c := s.start(ctx, t)
	defer c.db.Stop()
	t.Logf("%s: started in %.0f s; drawing %d power cuts from -seed=%d", s.name, time.Since(began).Seconds(), count, *seed)

	var cuts []cut
	for i, plan := range drawPlans(rand.New(rand.NewPCG(*seed, 0)), count, s.leasePeriod()) {
		measured := c.cutPower(plan)
		t.Logf("%s, cut %d of %d: %v", s.name, i+1, count, measured)
		cuts = append(cuts, measured)
		c.keepLogs()
	}
	t.Logf("%s, -seed=%d: %s", s.name, *seed, summarize(cuts))

	commits, err := c.db.Verify(ctx)
	rig.Must(t, err)
	c.wantOnlyFenced("", time.Now())
	if !t.Failed() {
		t.Logf("%s: 0 of %d commits lost, 0 by a second writer, no healthy node held or fenced; pg_amcheck passes", s.name, commits)
	}
}

func (s setup) config(t *testing.T) rig.Config {
	cfg := rig.Config{
		Real: true, ControlPlaneOnNodes: true, Dir: rig.TempDir(t), Nodes: 3, Replicas: 2, Images: []string{postgres.Image},
		FeatureGates: "CSIVolumeHealth=false", SidecarArgs: []string{freeMoves}, Values: []string{"failover.mode=enforce"},
		KubeletConfig: s.kubeletConfig(),
		// At this level, the log tells why an attach or a pod was late.
		ClusterArgs: append([]string{"kube-controller-manager=--v=2"}, etcdArgs[*etcdTimers]...),
	}
	if s.silence != "" {
		cfg.Values = append(cfg.Values, "failover.nodeFailure="+s.silence)
	}

	if !s.clusterMode {
		cfg.Values = append(cfg.Values, "failover.fence=detach")
		return cfg
	}

	cfg.ClusterMode = true
	cfg.Lax = true
	cfg.WithoutIPMI = true

	// The attacher is prepared as in step 2 of the guide. The vendor's chart already has two replicas on different nodes.
	cfg.AttacherEnv = []string{"HTTP2_READ_IDLE_TIMEOUT_SECONDS=2", "HTTP2_PING_TIMEOUT_SECONDS=2"}
	cfg.AttacherArgs = []string{rig.NoReconcile}
	return cfg
}

func (s setup) start(ctx context.Context, t *testing.T) *threeMachines {
	startup, cancel := context.WithTimeout(ctx, faultBound)
	defer cancel()
	c := &threeMachines{Rig: rig.StartTest(startup, t, s.config(t)), setup: s, t: t}

	var class []func(*storagev1.StorageClass)
	if s.clusterMode {
		rig.Must(t, c.InstallCluster(startup, nil))
		class = append(class, rig.DeclareDetach)
	}

	c.builtIn = []rig.Election{c.ControllerManagerElection(), c.SchedulerElection()}
	c.deployed = []rig.Election{c.SidecarElection()}
	if s.clusterMode {
		c.deployed = append(c.deployed, c.AttacherElection())
	}

	var err error
	c.db, err = postgres.Start(ctx, c.Rig, "db", "", class...)
	rig.Must(t, err)
	return c
}

// cutPower arranges the cluster as planned, cuts the power of the database's machine, and waits until that is back.
func (c *threeMachines) cutPower(p plan) cut {
	ctx := rig.Context(c.t, faultBound)
	began := time.Now()
	old := c.db.Pod()
	node := old.Spec.NodeName

	rig.Must(c.t, c.arrange(ctx, p, node))
	measured := cut{node: node, lost: c.awaitMoment(ctx, node, p.leaseAge)}
	if now := c.db.Pod(); now == nil || now.UID != old.UID {
		c.t.Fatalf("the database left %s, which was healthy", node)
	}

	f, err := c.db.Fail(ctx, postgres.PowerOff)
	rig.Must(c.t, err)
	measured.at = f.Began
	measured.load = loadAverage(c.t)
	measured.preparation = f.Began.Sub(began)
	c.readTimes(ctx, f, &measured)

	rig.Must(c.t, c.db.Repair(ctx, f))
	measured.booted = time.Since(f.Began)
	rig.Must(c.t, c.AwaitControlPlane(ctx))
	measured.released = time.Since(f.Began)

	c.wantOnlyFenced(node, f.Began)
	return measured
}

// keepLogs is called after each cut, because the next one replaces the pods, and the kubelets then remove their logs.
func (c *threeMachines) keepLogs() {
	if *logsDir == "" {
		return
	}

	for _, m := range c.Machines {
		if err := m.CopyLogs(filepath.Join(*logsDir, c.name, m.Name)); err != nil {
			c.t.Logf("some logs of %s were not kept: %v", m.Name, err)
		}
	}
}

// wantOnlyFenced fails if a node was held or fenced since the previous call, other than the node that lost its power.
func (c *threeMachines) wantOnlyFenced(failed string, cutAt time.Time) {
	now := time.Now()
	for _, change := range c.Observer.Changes() {
		node := fencedNode(change)
		isExpected := node == failed && change.At.After(cutAt)
		if node != "" && !isExpected && change.At.After(c.wholeSince) {
			c.t.Fatalf("%s was held or fenced at %s, although it was healthy: %v", node, change.At.Format(time.TimeOnly), change.New)
		}
	}
	c.wholeSince = now
}

// fencedNode returns the node whose hold or fence a change shows, or "".
func fencedNode(change rig.Change) string {
	switch object := change.New.(type) {
	case *v1.Node:
		isHeld := rig.HasTaint(object, volume.HoldKey(rig.Driver)) || rig.HasTaint(object, volume.HoldKey(volume.ClusterName))
		if isHeld || rig.HasRecord(object) || rig.HasTaint(object, v1.TaintNodeOutOfService) {
			return object.Name
		}
	case *storagev1.VolumeAttachment:
		if volume.Fenced(object) {
			return object.Spec.NodeName
		}
	}
	return ""
}
