package model

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	goruntime "runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestMain(m *testing.M) {
	// The second handler sleeps relative to the last error, which may be from another bubble.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	goruntime.GOMAXPROCS(1) // makes the order of simultaneous events more repeatable
	debug.SetGCPercent(800) // each world leaves much garbage, and little else
	dir := must(os.MkdirTemp("", "model"))
	driverSocket = filepath.Join(dir, "csi.sock")
	socket := must(net.Listen("unix", driverSocket))
	goleak.VerifyTestMain(m, goleak.Cleanup(func(exitCode int) {
		check(errors.Join(socket.Close(), os.RemoveAll(dir)))
		os.Exit(exitCode)
	}))
}

const (
	namespace = "ns"
	// maxFailing is the limit of a world that sets no other.
	maxFailing = 2
)

// setup is what a world starts with. The zero value has five nodes with oneDevice, in mode enforce.
type setup struct {
	nodes int
	file  string
	mode  plan.Mode
	// flags are further ones for ha-sidecar cluster.
	flags []string
	// platform begins the provider IDs. It is "test" by default.
	platform string
	// driver is the name of blockDriver, for one that the catalog knows.
	driver string
	// cords is the number of each machine's power cords, one or two.
	cords int
	roles roles
	// otherPods is the number of further pods on n0, without volumes.
	otherPods int
	// lag is that of the caches, by resource.
	lag     map[string]time.Duration
	ownNode string
	// eagerPlanner wants n0 off at all times, and eagerHeartbeats confirm every failure, so that only the
	// checks of internal/controller/powerfence remain.
	eagerPlanner, eagerHeartbeats bool
	// noBreaker switches the circuit breaker of failover off. With five or six nodes the limit stays maxFailing.
	noBreaker bool
	// defaultLimit passes no --max-failing-nodes.
	defaultLimit bool
	// quickKubelets have nodeLeaseDurationSeconds: 16 and nodeStatusUpdateFrequency: 2s.
	quickKubelets bool
	// nodeMonitor runs a node monitor on each machine. The kubelets then report no health of volumes, as with most drivers.
	nodeMonitor bool
	// nfs needs nodeMonitor, because no kubelet reports the health of such a volume.
	nfs nfsUse
	// fullLifecycle adds what is in sim_lifecycle_test.go to Kubernetes.
	fullLifecycle bool
	// sidecar runs an ha-sidecar beside blockDriver, and storageFence is its --fence.
	sidecar      bool
	storageFence classfence.Kind
	// sidecarMode is enforce by default. With olderSidecar, its Lease has no statement.
	sidecarMode  plan.Mode
	olderSidecar bool
	// detachFence declares that fence for blockDriver, and runs the vendor's attacher. noPower leaves out the power file.
	detachFence, noPower bool
	// undeclared keeps the attacher and the storage of detachFence, but no StorageClass declares that fence.
	undeclared bool
	// untested leaves requireProof at its default, and stores no result of a test. In other worlds the storage fences
	// have passed their tests, and a power file without requireProof accepts untested entries.
	untested bool
	// fenceDoesNothing is a storage that reports success for each detach and each network fence, and cuts no node off.
	fenceDoesNothing bool
	// noAddresses is a cluster in which no monitor reports the addresses of a node.
	noAddresses bool
	// writesHang keeps a fenced volume mounted until the next boot.
	writesHang bool
	// storageNodes run the daemons of the storage.
	storageNodes []string
	// commonFlags are further ones for both programs.
	commonFlags []string
	// fixedPlacement puts a successor on the last node that can take it, whatever the time.
	fixedPlacement bool
	// rejectsProbes is a NetworkPolicy that refuses each connection to a kubelet, as those of k3s do.
	rejectsProbes bool
	// answersForOthers, if set, accepts each connection that no kubelet does, and ends its handshake.
	answersForOthers func() (*x509.Certificate, error)
	// noKeepOff is an installation without that admission policy.
	noKeepOff bool
	// mayNotPatchPods is an installation without the admission policy under which the chart grants that right.
	mayNotPatchPods bool
	// rolesLag is how long each read of the RBAC roles takes.
	rolesLag time.Duration
	// verbose adds the whole log at -v=4 to the history.
	verbose bool
	// idle starts no leader.
	idle bool
	// prepare runs before the first leader starts.
	prepare func(*world)
}

// world is a cluster in virtual time.
type world struct {
	setup
	t    *testing.T
	api  *fakeapi.Server
	path string
	// underWay counts the operations that may still take effect.
	underWay atomic.Int64

	// mu guards all below, and is held while the API server serves a request.
	mu       sync.Mutex
	machines []*machine
	monitors map[*machine][]*monitor
	storage  *storage
	attacher attacher
	durations
	// slowFences has all of them so far, and stopsAt when each pod stops that has had its SIGTERM.
	slowFences []*slowFence
	stopsAt    map[types.UID]time.Time
	election   *election
	// attacherLeader is set if the attacher runs as a Deployment.
	attacherLeader *attacherLeader
	// unwantedSince is when the attach-detach controller first found that no pod needs an attachment.
	unwantedSince map[types.UID]time.Time
	// attaching has the attachments whose publish is under way.
	attaching sets.Set[types.UID]
	// mountError, if set, returns the driver's error for a new mount, or "".
	mountError func(m *machine, workload string) string
	// badVolumes has the workloads whose volume works on no node, unless it is mounted already.
	badVolumes map[string]volumeFault
	// slowMounts has the workloads whose next mount takes time.
	slowMounts map[string]slowMount
	// storageOutage, if set, returns what the storage does with a volume on a machine. See setStorage.
	storageOutage func(m *machine, workload string) storageState
	// devices replace the working device of a plug.
	devices map[string]deviceFunc
	// intercept, if set, wraps each write and agent call of the power fence. It may sleep.
	intercept func(op operation) error
	// webhook, if set, sees each write of ha-sidecar, and denies it with an error. See deniesAll.
	webhook func(clienttesting.Action) error
	// afterWrite, if set, follows each other write that changes more than an event or a Lease.
	afterWrite func()
	// onIntervention, if set, sees each deletion of a pod, each fence of a writer and each "off".
	onIntervention func(intervention)
	// mustStay, if set, reports whether no fence could move a pod safely. The limit does not hold such a pod back.
	mustStay func(*v1.Pod) bool
	// leader is ha-sidecar cluster, and besideDriver the sidecar. replicas has all processes so far.
	leader, besideDriver *replica
	replicas             []*replica
	// electionAt is when the next leader starts, or zero.
	electionAt time.Time
	// sidecarDownUntil delays the restart of the sidecar.
	sidecarDownUntil time.Time
	// blackout stops kube-controller-manager, and kubernetesStartedAt is when it last started, or next will.
	blackout            bool
	kubernetesStartedAt time.Time
	// evictionsSuspendedAt is when Kubernetes last found no Ready node.
	evictionsSuspendedAt time.Time
	// apiDown is true during an outage, and while the machines of the control plane do not suffice.
	apiDown, outage bool
	// apiDownAt is when the last outage began. recoveredAt is when the last one ended that a probe could not miss.
	apiDownAt, recoveredAt time.Time
	// servedAt is when each member of the control plane last worked.
	servedAt map[member]time.Time
	// stalled stops the removal of pods by kube-controller-manager, and detachStalled its detaching.
	stalled, detachStalled bool
	// brokenAt is when a volume was last broken on a node, by node and volume.
	brokenAt map[[2]string]time.Time
	// detachBeganAt is when the VolumeAttachment was deleted that the attacher has last detached.
	detachBeganAt map[publication]time.Time
	// resumedAt is when stalled last ended.
	resumedAt time.Time
	// evictor is the client of taint eviction, and collector that of the garbage collector.
	evictor, collector limitedClient
	// toleratedAt is when each pod last tolerated its failed node without a time limit.
	toleratedAt map[types.UID]time.Time
	// unguardedAt has the seconds of the last defaultToleration in which no leader could change a pod's tolerations.
	unguardedAt []time.Time
	// keepable has the pods that Kubernetes has evicted although ha-sidecar could have kept them.
	keepable sets.Set[types.UID]
	// evicting has the pods whose taint eviction has begun, and forced those that ha-sidecar has deleted by force.
	evicting, forced sets.Set[types.UID]
	// lying is true if a device reports a machine as off that is not, or if a user causes two writers on purpose.
	lying bool

	// The objects of the API server after its first seen changes. They are read-only.
	seen        int
	nodes       map[string]*v1.Node
	pods        map[string]*v1.Pod
	attachments map[string]*storagev1.VolumeAttachment
	// statefulSets has them by UID.
	statefulSets map[string]*appsv1.StatefulSet
	// lastUID has the latest pod of each name that the API server has ever had.
	lastUID map[string]types.UID
	// workloads are the pods that a controller creates again, and whose volume must have only one writer.
	workloads []*v1.Pod
	fragileWorkloads
	// workloadNamespace gets the workloads that are added next. See inNamespace.
	workloadNamespace string
	// endedByOthers has the pods that a user, a tool, a kubelet or a timer of Kubernetes was the first to end.
	endedByOthers sets.Set[types.UID]
	// givenUp has the members of the StatefulSets that Kubernetes has lost by itself.
	givenUp sets.Set[string]
	// unwanted is true for the workloads that a user has deleted or scaled to zero.
	unwanted map[string]bool
	// ownFaults has the workloads whose pods fail on any node.
	ownFaults map[string]ownFault
	// passingFaults has those of them that have not always had their fault, or will lose it.
	passingFaults map[string]passingFault
	// shareUsers are the pods of Deployments with a ReadWriteMany claim.
	shareUsers []*v1.Pod
	// deployments are the pods that a ReplicaSet creates again, and operator names one of them.
	deployments []*v1.Pod
	operator    string
	steps       int
	// clockAhead is that of the kubelet which is taking its step, and otherwise 0.
	clockAhead skew

	// calls has the calls of agents, such as "off n0", and events those of all controllers.
	calls, events []string
	// unconfirmedOffs has the nodes for which "off" was called and has not succeeded, until their kubelet responds.
	unconfirmedOffs map[string]offState
	// deniedEvictions has the pods whose eviction a disruption budget has denied.
	deniedEvictions sets.Set[types.UID]
	// logins counts the runs of agents that a platform has let in.
	logins       int
	failedLogins []time.Time
	// refusesLoginsAfter is set once the password has been changed at the platform. It is how long a refusal takes.
	refusesLoginsAfter time.Duration
	// requests has the time of each request that a built-in agent sends at most.
	requests []time.Time
	// These count what has happened so far.
	taints, evictions, successors, forcedDetaches int
	// stoppedPods has the pods that ha-sidecar has deleted or evicted while they worked.
	stoppedPods []string
	// marks has the name of a pod for each time that ha-sidecar has marked it as Ready.
	marks []string

	// pager is used only by the scenario's goroutine.
	pager pager
	// afterStep, if set, runs in that goroutine after each second, without the lock.
	afterStep func()

	traceMu sync.Mutex
	trace   strings.Builder
}

// play runs a scenario on a cluster whose pods have started. Each node has a pod with an attached volume.
// n0 also has one with a volume without attachments, one without a volume, and one that tolerates all.
func play(t *testing.T, s setup, scenario func(w *world)) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "power.yaml")
	t.Setenv("POD_NAMESPACE", namespace)
	t.Setenv("NODE_NAME", "")
	// With these two, the program leaves the garbage collector as TestMain has set it.
	t.Setenv("GOGC", "800")
	t.Setenv("GOMEMLIMIT", "off")
	seedJitter(t)
	defer func(name string) { blockDriver = name }(blockDriver)
	blockDriver = cmp.Or(s.driver, blockDriver)
	defer func() { hasDisks = true }()
	hasDisks = s.nfs != onlyNFS
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			setup: s, t: t, api: fakeapi.NewWithLog(), path: path, devices: map[string]deviceFunc{}, monitors: map[*machine][]*monitor{},
			nodes: map[string]*v1.Node{}, pods: map[string]*v1.Pod{}, attachments: map[string]*storagev1.VolumeAttachment{},
			attaching: sets.New[types.UID](), evicting: sets.New[types.UID](), forced: sets.New[types.UID](), servedAt: map[member]time.Time{},
			unwantedSince: map[types.UID]time.Time{}, unwanted: map[string]bool{}, ownFaults: map[string]ownFault{}, passingFaults: map[string]passingFault{},
			slowMounts: map[string]slowMount{}, toleratedAt: map[types.UID]time.Time{}, brokenAt: map[[2]string]time.Time{}, detachBeganAt: map[publication]time.Time{}, workloadNamespace: namespace,
			unconfirmedOffs: map[string]offState{}, deniedEvictions: sets.New[types.UID](), keepable: sets.New[types.UID](),
			statefulSets: map[string]*appsv1.StatefulSet{}, lastUID: map[string]types.UID{},
			stopsAt: map[types.UID]time.Time{}, endedByOthers: sets.New[types.UID](), givenUp: sets.New[string](),
			fragileWorkloads: newFragileWorkloads(), badVolumes: map[string]volumeFault{},
		}
		w.storage, w.api.Special = newStorage(w), w.serveSpecially
		if s.olderSidecar {
			w.api.Admit = dropStatement
		}
		defer w.close()
		w.writeFile(cmp.Or(s.file, oneDevice))
		w.populate(cmp.Or(s.nodes, 5))
		w.storeTestResults()
		if s.detachFence {
			w.ensureClass(blockDriver, blockDriver)
		}
		if s.prepare != nil {
			w.do(func() { s.prepare(w) })
		}
		if s.sidecar {
			defer w.storage.serve()()
			w.do(w.startSidecar)
			w.run(3 * renewInterval) // its attacher begins with a hold-off
		}
		if !s.idle {
			w.do(func() { w.electionAt = time.Now() })
		}
		w.run(5 * time.Second)
		scenario(w)
	})
}

func (w *world) close() {
	w.do(func() {
		for _, r := range w.replicas {
			r.kill()
		}
	})
	time.Sleep(10 * time.Minute) // lets late calls land
	if w.t.Failed() {
		w.t.Logf("the history:\n%s", &w.trace)
	}
}

func (w *world) writeFile(content string) {
	if !w.untested && !strings.Contains(content, "requireProof") {
		content += "\nrequireProof: false\n"
	}
	check(os.WriteFile(w.path, []byte(content), 0o600))
}

// do runs f as the only one who reads or changes the world.
func (w *world) do(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
	w.readChanges()
}

// run lets time pass. The world changes once a second, and at no instant of a controller's timers.
func (w *world) run(d time.Duration) {
	for range d / time.Second {
		w.do(w.step)
		synctest.Sleep(time.Second)
		if w.afterStep != nil {
			w.afterStep()
		}
	}
}

// await runs the world until done, which may read it.
func (w *world) await(what string, within time.Duration, done func() bool) {
	w.t.Helper()
	for end := time.Now().Add(within); ; w.run(time.Second) {
		var ok bool
		if w.do(func() { ok = done() }); ok {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("not within %v: %s; these workloads are not Ready: %v", within, what, w.unreadyWorkloads())
		}
	}
}

func (w *world) unreadyWorkloads() (names []string) {
	w.do(func() {
		for _, template := range w.allWorkloads() {
			if w.shouldRun(template.Name) && !w.isReady(template.Name) {
				names = append(names, template.Name)
			}
		}
	})
	return names
}

func (w *world) step() {
	w.steps++
	w.syncAPI()
	w.runProcesses()
	w.runElection()
	w.runAttacherDeployment()
	for _, m := range w.machines {
		w.checkFencedMounts(m)
		w.applyStorageOutage(m)

		w.clockAhead = m.clockAhead
		w.advanceMounts(m)
		w.runShutdown(m)
		w.runKubelet(m)
		w.clockAhead = 0

		w.runMonitors(m)
		w.runUser(m)
		w.noteWhatWorks(m)
	}
	w.noteWhetherGuarded()
	w.runKubernetes()
	w.runAttacher()
	w.checkWriters()
}

// isDue is true at one step in each period.
func (w *world) isDue(period time.Duration) bool { return w.steps%int(period/time.Second) == 0 }

// later runs f after a while, as an operation that lands late.
func (w *world) later(d time.Duration, f func()) {
	w.underWay.Add(1)
	time.AfterFunc(d, func() {
		defer w.underWay.Add(-1)
		f()
	})
}

// after changes the world after a while, between two of its steps. It returns at once.
func (w *world) after(delay time.Duration, change func()) {
	w.later(delay+time.Second/2, func() { w.do(change) })
}

// onOperation hands the nth operation of that name on n0 from now on to handle, counted from 1.
func (w *world) onOperation(name string, n int, handle func(operation) error) {
	var seen atomic.Int64
	w.do(func() {
		w.intercept = func(op operation) error {
			if op.name == name && op.object == "n0" && seen.Add(1) == int64(n) {
				return handle(op)
			}
			return op.perform()
		}
	})
}

func (w *world) failRequests(verb, resource string) {
	w.api.SetFault(func(a clienttesting.Action) (before, after error) {
		if a.Matches(verb, resource) {
			return errCut, nil
		}
		return nil, nil
	})
}

func (w *world) logf(format string, args ...any) {
	w.traceMu.Lock()
	defer w.traceMu.Unlock()
	fmt.Fprintf(&w.trace, time.Now().Format("04:05.000 ")+format+"\n", args...)
}

// pause sleeps unless ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// readChanges updates the world's view of the API server, and checks each new taint and each mark.
func (w *world) readChanges() {
	changes := w.api.Changes()
	for _, c := range changes[w.seen:] {
		switch obj := c.Object.(type) {
		case *v1.Node:
			w.checkNodeChange(w.nodes[obj.Name], obj)
			w.noteTaints(w.nodes[obj.Name], obj)
			store(w.nodes, obj.Name, obj, c.Type)
			w.evictForTaint(obj) // at once, as it races with ha-sidecar
		case *v1.Pod:
			if c.Type != watch.Modified && len(obj.Spec.Volumes) > 0 {
				w.logf("pod %s on %s: %s", obj.Name, obj.Spec.NodeName, c.Type)
			}
			w.checkMark(w.pods[obj.Name], obj)
			w.noteStopDeadline(w.pods[obj.Name], obj)
			w.lastUID[obj.Name] = obj.UID
			store(w.pods, obj.Name, obj, c.Type)
		case *appsv1.StatefulSet:
			store(w.statefulSets, string(obj.UID), obj, c.Type)
		case *storagev1.VolumeAttachment:
			store(w.attachments, *obj.Spec.Source.PersistentVolumeName, obj, c.Type)
		}
	}
	w.seen = len(changes)
}

func store[T any](objects map[string]*T, key string, obj *T, change watch.EventType) {
	if objects[key] = obj; change == watch.Deleted {
		delete(objects, key)
	}
}
