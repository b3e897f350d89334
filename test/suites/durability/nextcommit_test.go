//go:build integration && real

package durability

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/postgres"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var (
	runs = flag.Int("runs", 10, "number of PostgreSQL's failovers to measure in each case")
	rest = flag.Duration("rest", 0, "how long to measure a kubelet's writes and CPU time before the first failover of each case")
)

const (
	// The database moves between left and right. bystander runs the vendor's controller.
	left, right, bystander = "node-1", "node-2", "node-3"
	// warmUp is how long a new leader holds off.
	warmUp = 20 * time.Second
	// freeMoves turns off the backoff of a workload that keeps moving.
	freeMoves = "--workload-free-moves=1000"
	// statusPeriod is how often a kubelet updates its status by default. It is a multiple of the shorter period too.
	statusPeriod = 10 * time.Second
)

// failure is a case of the benchmark.
type failure struct {
	name  string
	fault postgres.Fault
	// silence is the value of --node-failure, for a case that has the detach fence in place of power devices.
	silence string
	kubelets
}

func (c failure) detaches() bool { return c.silence != "" }

// quickKubelets have the two settings of the manual.
var quickKubelets = kubelets{quickStatus: true, lease: 16 * time.Second}

// kubelets are the settings of a case's kubelets. The zero value has the defaults.
type kubelets struct {
	// quickStatus has the kubelets check their status every 2 s. A mount waits until the status lists its volume.
	quickStatus bool
	// lease is the duration of the kubelets' Leases, or 0 for the default.
	lease time.Duration
}

// kubeletConfig returns the lines in which the kubelets differ from the default.
func (c kubelets) kubeletConfig() (lines []string) {
	if c.quickStatus {
		// Without the second setting, a kubelet would also write an unchanged status every 2 s.
		lines = append(lines, "nodeStatusUpdateFrequency: 2s", "nodeStatusReportFrequency: 5m")
	}
	if c.lease != 0 {
		lines = append(lines, fmt.Sprintf("nodeLeaseDurationSeconds: %.0f", c.lease.Seconds()))
	}
	return lines
}

// leasePeriod returns how often the kubelets renew their Leases.
func (c kubelets) leasePeriod() time.Duration { return cmp.Or(c.lease/4, rig.LeasePeriod) }

// This measures `ha-sidecar cluster` with the default timers, unless a case changes the kubelets'. No time makes it fail.
func TestTimeToTheNextCommit(t *testing.T) {
	if *runs < 1 {
		t.Fatal("give at least one run")
	}
	for _, c := range []failure{
		{name: "hung", fault: postgres.Freeze},
		{name: "exited", fault: postgres.DeadKubelet},
		{name: "off", fault: postgres.PowerOff},
		{name: "38s", fault: postgres.PowerOff, silence: "38s"},
		{name: "lease", fault: postgres.PowerOff, silence: "lease"},
		{name: "5s", fault: postgres.PowerOff, silence: "5s"},
		{name: "quick", fault: postgres.PowerOff, silence: "5s", kubelets: quickKubelets},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			ctx := rig.Context(t, time.Duration(*runs+2)*faultBound+*rest)
			world, db := c.start(ctx, t)
			defer db.Stop()
			if *rest > 0 {
				c.measureRest(ctx, t, world, db.Pod().Spec.NodeName)
			}
			random := rand.New(rand.NewPCG(*seed, 0))
			ages, shifts := moments(random, *runs, c.leasePeriod()), moments(random, *runs, statusPeriod)
			var timelines []postgres.Timeline
			for i, age := range ages {
				shiftDestination(t, world, db.Pod().Spec.NodeName, shifts[i])
				timelines = append(timelines, c.measure(t, world, db, age))
			}
			commits, err := db.Verify(ctx)
			rig.Must(t, err)
			slowest := slices.MaxFunc(timelines, func(a, b postgres.Timeline) int { return cmp.Compare(a.Committed, b.Committed) })
			t.Logf("%s, medians of %d: %v; slowest %.1f s; 0 of %d commits lost", c.name, *runs, medians(timelines), slowest.Committed.Seconds(), commits)
		})
	}
}

// moments draws one moment from each of n equal parts of the period, so that no median is luck.
func moments(random *rand.Rand, n int, period time.Duration) (drawn []time.Duration) {
	for _, part := range random.Perm(n) {
		drawn = append(drawn, time.Duration((float64(part)+random.Float64())/float64(n)*float64(period)))
	}
	return drawn
}

// shiftDestination restarts the kubelet that the database will move to, at the given time after a heartbeat of the
// node that will fail. A kubelet's timers begin at its start, and the previous failover decides when a machine boots.
// Without the restart, each successor would wait about equally long for its kubelet's next status update.
func shiftDestination(t *testing.T, world *rig.Rig, failing string, shift time.Duration) {
	ctx := rig.Context(t, faultBound)
	destination := world.Machine(left)
	if failing == left {
		destination = world.Machine(right)
	}
	rig.Must(t, world.AwaitHeartbeat(ctx, failing))
	rig.Pause(ctx, shift)
	rig.Must(t, destination.KillKubelet(ctx))
	rig.Must(t, destination.StartKubelet(ctx))
	rig.Must(t, world.AwaitHeartbeat(ctx, destination.Name))
	rig.Must(t, world.AwaitNodeReady(ctx, destination.Name))
	rig.Must(t, world.AwaitInstalled(ctx))
}

// measureRest logs what the node's kubelet costs while nothing fails. It measures whole periods of the Lease.
func (c failure) measureRest(ctx context.Context, t *testing.T, world *rig.Rig, node string) {
	rig.Must(t, world.AwaitHeartbeat(ctx, node))
	began := time.Now()
	before, err := world.Machine(node).KubeletCPU(ctx)
	rig.Must(t, err)
	var renewals, updates float64
	for ; time.Since(began) < *rest; renewals++ {
		rig.Must(t, world.AwaitHeartbeat(ctx, node))
	}
	minutes := time.Since(began).Minutes()
	after, err := world.Machine(node).KubeletCPU(ctx)
	rig.Must(t, err)
	for _, change := range world.Observer.Changes() {
		if changed, ok := change.New.(*v1.Node); ok && changed.Name == node && change.At.After(began) {
			updates++
		}
	}
	t.Logf("%s, at rest, per node and minute: %.1f writes of the Lease, %.1f writes of the Node, %.2f s of CPU for the kubelet",
		c.name, renewals/minutes, updates/minutes, (after-before)/minutes)
}

func (c failure) start(ctx context.Context, t *testing.T) (*rig.Rig, *postgres.Database) {
	cfg := rig.Config{
		Real: true, ClusterMode: true, Lax: c.detaches(), WithoutIPMI: c.detaches(), VendorNode: bystander, Dir: rig.TempDir(t), Nodes: 3, Replicas: 1,
		MaxOffsPerHour: *runs, SidecarArgs: []string{freeMoves}, Images: []string{postgres.Image}, FeatureGates: "CSIVolumeHealth=false",
		Values: rig.ReplicasAvoid(left, right), KubeletConfig: c.kubeletConfig(),
	}
	cfg.Values = append(cfg.Values, "failover.mode=enforce")
	var class []func(*storagev1.StorageClass)
	if c.detaches() {
		cfg.Values, class = append(cfg.Values, "failover.nodeFailure="+c.silence), append(class, rig.DeclareDetach)
	}
	world := rig.StartTest(ctx, t, cfg)
	var devices []rig.Device
	if !c.detaches() {
		device, err := world.DeviceOfAll(ctx)
		rig.Must(t, err)
		devices = append(devices, device)
	}
	rig.Must(t, world.InstallCluster(ctx, devices))
	warm := time.Now().Add(warmUp)
	if !c.detaches() {
		rig.Must(t, world.Prove(ctx, right))
	}
	db, err := postgres.StartWith(ctx, world, "db", rig.Require(left, right), class...)
	rig.Must(t, err)
	rig.Pause(ctx, time.Until(warm))
	return world, db
}

// measure fails the database's node when its Lease has the age, and waits until the node is back.
func (c failure) measure(t *testing.T, world *rig.Rig, db *postgres.Database, age time.Duration) (timeline postgres.Timeline) {
	ctx := rig.Context(t, faultBound)
	node := db.Pod().Spec.NodeName
	if !c.detaches() {
		rig.Must(t, world.AwaitReadOn(ctx, node))
	}
	rig.Must(t, world.AwaitHeartbeat(ctx, node))
	rig.Pause(ctx, age)
	f, err := db.Fail(ctx, c.fault)
	rig.Must(t, err)
	load := loadAverage(t)
	if c.detaches() {
		rig.Must(t, db.Repair(ctx, f))
		timeline, err = db.DetachFenced(ctx, f)
	} else {
		timeline, err = db.PowerFenced(f)
		if c.fault == postgres.PowerOff { // a machine that was found off is not started
			rig.Must(t, db.Repair(ctx, f))
		}
	}
	rig.Must(t, err)
	rig.Must(t, db.AwaitReturn(ctx, f))
	t.Logf("%s, at Lease age %.1f s: %v, node back %5.1f s; load %s", c.name, age.Seconds(), timeline, time.Since(f.Began).Seconds(), load)
	return timeline
}

func loadAverage(t *testing.T) string {
	load, err := os.ReadFile("/proc/loadavg")
	rig.Must(t, err)
	return strings.Fields(string(load))[0]
}

func medians(timelines []postgres.Timeline) postgres.Timeline {
	var begun, proven, deleted, attached, committed []time.Duration
	for _, t := range timelines {
		begun, proven, deleted = append(begun, t.Begun), append(proven, t.Proven), append(deleted, t.Deleted)
		attached, committed = append(attached, t.Attached), append(committed, t.Committed)
	}
	return postgres.Timeline{Begun: median(begun), Proven: median(proven), Deleted: median(deleted), Attached: median(attached), Committed: median(committed)}
}

func median(times []time.Duration) time.Duration {
	slices.Sort(times)
	return (times[(len(times)-1)/2] + times[len(times)/2]) / 2
}
