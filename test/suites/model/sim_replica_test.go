package model

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/test/bufconn"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/cmd/ha-sidecar/app"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/base/runner"
	"github.com/ha-sidecar/ha-sidecar/internal/base/standin"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/health"
	"github.com/ha-sidecar/ha-sidecar/internal/controller/powerfence"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// restartDelay is how long a sidecar that has exited takes to run again.
const restartDelay = 10 * time.Second

// replica is a process of ha-sidecar.
type replica struct {
	w        *world
	stop     context.CancelFunc
	leads    atomic.Bool
	endpoint *bufconn.Listener
	// isCommand is true for a command of a user, to which the invariants of the controllers do not apply.
	isCommand bool
	// requests counts those of the power fence.
	requests atomic.Int64

	// The world's lock guards the rest.
	dead bool
	// silentUntil is when its connection to the API server passes data again.
	silentUntil time.Time
	// writes counts its requests that change an object.
	writes int
	// exit is the error with which the process has ended.
	exit error
	// lastWrites has the last write of the power fence to each Node.
	lastWrites map[string]write
}

// newReplica returns a process, and the context that connects it to the world.
func (w *world) newReplica() (*replica, context.Context) {
	r := &replica{w: w, endpoint: bufconn.Listen(bufferSize), lastWrites: map[string]write{}}
	ctx, stop := context.WithCancel(klog.NewContext(context.Background(), logr.New(logSink{w: w})))
	r.stop, w.replicas = stop, append(w.replicas, r)
	check(os.Setenv("NODE_NAME", w.ownNode)) // play restores it
	return r, standin.NewContext(ctx, standin.Set{
		API: r.connect(), RunAgent: r.runAgent, DialKubelet: w.dialKubelet, GreetKubelet: w.greetKubelet, Endpoint: loopback{r.endpoint}, DialDriver: w.storage.socket.DialContext,
	})
}

func (r *replica) start(ctx context.Context, run func(context.Context) error) {
	go func() {
		// The offset keeps its timers apart from the steps of the world.
		if pause(ctx, 137*time.Millisecond) == nil {
			err := run(ctx)
			r.w.logf("a process exits: %v", err)
			r.w.do(func() { r.exit, r.dead = err, true })
		}
	}()
}

const limitFlag = "--max-failing-nodes="

func (s setup) limitFlags() []string {
	switch {
	case s.noBreaker:
		return []string{limitFlag + "100%"}
	case s.defaultLimit:
		return nil
	}
	return []string{fmt.Sprint(limitFlag, maxFailing)}
}

// limit returns how many nodes may fail at once, by the flags of ha-sidecar cluster and the Nodes that exist now.
// It is at least one, and otherwise less than half of them. It leaves out --max-silent-nodes.
func (w *world) limit() int {
	share := intstr.FromString("20%")
	for _, flag := range slices.Concat(w.limitFlags(), w.commonFlags, w.flags) {
		if value, found := strings.CutPrefix(flag, limitFlag); found {
			share = intstr.Parse(value)
		}
	}
	nodes := len(w.nodes)
	return max(1, min(must(intstr.GetScaledValueFromIntOrPercent(&share, nodes, false)), (nodes-1)/2))
}

// program parses a command line. It leaves out app.Main, which would set up the logging of the whole test binary.
func (w *world) program(cluster bool, args ...string) func(context.Context) error {
	opts, flags := app.NewOptions(), pflag.NewFlagSet("ha-sidecar", pflag.ContinueOnError)
	opts.Cluster.Enabled = cluster
	opts.AddFlags(flags)
	check(flags.Parse(slices.Concat([]string{"--http-endpoint=127.0.0.1:8080"}, w.limitFlags(), w.commonFlags, args)))
	return func(ctx context.Context) error {
		if err := errors.Join(opts.Validate()...); err != nil {
			return err
		}
		return app.Run(ctx, opts)
	}
}

// startLeader starts an ha-sidecar cluster that has just won the election.
func (w *world) startLeader() {
	w.logf("a new leader starts")
	r, ctx := w.newReplica()
	w.leader = r
	r.leads.Store(true)
	standIns := standin.FromContext(ctx)
	standIns.IsLeader = r.leads.Load
	args := []string{"--power-config=" + w.path, "--failover-mode=" + string(cmp.Or(w.mode, plan.ModeEnforce))}
	if w.noPower {
		args = args[1:]
	}
	run := w.program(true, append(args, w.flags...)...)
	if w.eagerPlanner {
		run = r.runEagerFence
	}
	r.start(standin.NewContext(ctx, standIns), run)
}

// startSidecar starts an ha-sidecar beside blockDriver. Its election is real, because ha-sidecar cluster finds it by
// its Lease. It renews less often than by default, which saves CPU.
func (w *world) startSidecar() {
	r, ctx := w.newReplica()
	w.besideDriver = r
	r.start(ctx, w.program(false, "--csi-address="+driverSocket, "--controllers=*,-provisioner",
		"--failover-mode="+string(cmp.Or(w.sidecarMode, plan.ModeEnforce)), "--fence="+string(cmp.Or(w.storageFence, classfence.None)),
		"--leader-election-lease-duration=25s", "--leader-election-renew-deadline=20s", "--leader-election-retry-period=9s"))
}

func dropStatement(_, obj fakeapi.Object) error {
	delete(obj.GetAnnotations(), coverage.StatementAnnotation)
	return nil
}

// runProcesses elects the next leader when it is due, and restarts a sidecar that has exited.
func (w *world) runProcesses() {
	if !w.electionAt.IsZero() && !time.Now().Before(w.electionAt) {
		w.electionAt = time.Time{}
		w.startLeader()
	}
	if w.sidecar && w.besideDriver.dead && w.isDue(restartDelay) && time.Now().After(w.sidecarDownUntil) {
		w.startSidecar()
	}
}

// command runs a command line such as "power test" to its end, or interrupts it after so long unless that is 0.
func (w *world) command(interrupt time.Duration, args ...string) (output string, err error) {
	var ctx context.Context
	w.do(func() {
		var r *replica
		r, ctx = w.newReplica()
		r.isCommand = true
	})
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(interrupt, 24*time.Hour))
	defer cancel()
	var stdout, stderr strings.Builder
	exitCode := make(chan int, 1)
	go func() { exitCode <- app.Main(ctx, args, &stdout, &stderr) }()
	w.await("the command ends", 2*bootTimeout, func() bool { return len(exitCode) > 0 })
	if <-exitCode != 0 {
		err = errors.New(stderr.String())
	}
	return stdout.String(), err
}

// runEagerFence uses powerfence as a library, with a planner that cannot be relied on.
func (r *replica) runEagerFence(ctx context.Context) error {
	client := kubernetes.NewForConfigOrDie(r.connect())
	shared, leases := kubecache.NewInformers(client), must(kubecache.NewLeaseInformer(client))
	nodes := nodestate.NewLeases(nodestate.Config{
		Client: client, Cache: nodestate.NewLeaseCache(leases.GetIndexer()), Nodes: shared.Core().V1().Nodes().Lister(),
		Clock: clock.RealClock{}, Grace: nodestate.DefaultGrace,
	})
	monitor := must(health.New(health.Config{Drivers: volume.ClusterDrivers(nil, nil), Client: client, Informers: shared, LeaseInformer: leases, Leases: nodes}))
	cfg := powerfence.Config{
		File: r.w.path, MaxFailingNodes: intstr.FromInt32(maxFailing), Namespace: namespace, Planner: eagerPlanner{}, Heartbeats: nodes, IsLeader: r.leads.Load,
		Client: client, Informers: shared, LeaseInformer: leases, Recorder: &record.FakeRecorder{}, Subject: &v1.ObjectReference{},
	}
	if r.w.eagerHeartbeats {
		cfg.Heartbeats = eagerHeartbeats{nodes}
	}
	power := must(powerfence.New(cfg))
	shared.StartWithContext(ctx)
	go leases.RunWithContext(ctx)
	go monitor.Run(ctx)
	return power.Run(ctx)
}

type eagerPlanner struct{}

func (eagerPlanner) Plan() plan.Plan { return plan.Plan{} }

func (eagerPlanner) NodesWithOrder(order plan.MachineOrder) []string {
	if order != plan.SwitchMachineOff {
		return nil
	}
	return []string{"n0"}
}

type eagerHeartbeats struct{ *nodestate.Leases }

func (eagerHeartbeats) ReadStillFailed(context.Context, string) (bool, error) { return true, nil }

// depose ends the leadership without the process noticing, and lets another lead after so long.
func (w *world) depose(next time.Duration) {
	if w.leader != nil {
		w.logf("the leader loses its lease")
		w.leader.leads.Store(false)
		w.leader, w.electionAt = nil, time.Now().Add(next)
	}
}

// kill kills the leader, and lets another lead after so long.
func (w *world) kill(next time.Duration) {
	if r := w.leader; r != nil {
		w.depose(next)
		r.kill()
	}
}

// kill ends a process. Its goroutines may linger, but reach neither the API server nor a device.
func (r *replica) kill() {
	r.dead = true
	r.stop()
}

// logSink adds the log of the power fence to the history. It also shows which requests are those of the power fence.
type logSink struct {
	w       *world
	ofFence bool
	values  []any
}

func isOfFence(ctx context.Context) bool {
	sink, _ := klog.FromContext(ctx).GetSink().(logSink)
	return sink.ofFence
}

func (logSink) Init(logr.RuntimeInfo) {}

func (s logSink) Enabled(level int) bool {
	if s.w.verbose {
		return level <= 4
	}
	return s.ofFence && level == 0
}

func (s logSink) WithValues(values ...any) logr.LogSink {
	if s.w.verbose {
		s.values = slices.Concat(s.values, values)
	}
	return s
}

func (s logSink) WithName(name string) logr.LogSink {
	s.ofFence = s.ofFence || name == "powerfence"
	return s
}

func (s logSink) Info(_ int, message string, values ...any) {
	s.w.logf("    log %s %v", message, slices.Concat(s.values, values))
}

func (s logSink) Error(err error, message string, _ ...any) {
	if errors.Is(err, runner.ErrPanic) {
		s.w.violated("%s: %v", message, err)
	}
	if !errors.Is(err, errCut) {
		s.w.logf("    error %s: %v", message, err)
	}
}
