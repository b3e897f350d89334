//go:build integration

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// alarmingTexts would tell the user that something is wrong with a move that works.
var alarmingTexts = []string{
	"Operation cannot be fulfilled", "the object has been modified", "is being fenced already", "CannotStart", "BLOCKED", "blocked",
}

var storageAdvice = regexp.MustCompile(`Remedy: check the storage system.* the network`)

// A real Prometheus evaluates the chart's alerts, while a user watches status. With -v, the test prints what that user sees.
func TestAlertsOfARealPrometheus(t *testing.T) {
	t.Parallel()
	t.Run("second writer", noSecondWriter)
	t.Run("dead array", pageForADeadArray)
	t.Run("drill", noPageForTheDrill)
	t.Run("dead leader", noPageForADeadLeader)
	t.Run("unready successor", pageForASuccessorThatIsNeverReady)
	t.Run("stall under changing leaders", pageForAStallUnderChangingLeaders)
	t.Run("local volume", pageForALocalVolume)
	t.Run("many starts", noPageForManyStarts)
}

// No node is better than another, so the user must repair the storage, and must not be sent to the nodes.
func pageForADeadArray(t *testing.T) {
	ctx, w := defaultsWorld(t, withDetachFence)
	dbs := w.startProtected(ctx, t, "db-a", "db-b", "db-c", "db-d", "db-e")
	d := w.openDesk(ctx, t, "-n", rig.Namespace)

	d.noteFault("every volume fails on every node")
	w.onEveryPath(ctx, t, dbs, w.Driver.FailPath)

	d.awaitQuery(ctx, fmt.Sprintf("sum(%s) == %d", pagingPods, len(dbs)))
	d.awaitEvaluation(ctx)

	// A pod whose reason has changed counts in two alerts for a while.
	var paged float64
	for _, alert := range d.firing(podDownAlert) {
		paged += alert.Value
	}
	if int(paged) < len(dbs) {
		t.Errorf("%s fires for %v pods, want %d", podDownAlert, paged, len(dbs))
	}

	screen := d.screen()
	if strings.Count(screen, "Why:") != 1 || !storageAdvice.MatchString(unwrapped(screen)) {
		t.Errorf("want one entry, which sends the user to the storage system and the network:\n%s", screen)
	}

	d.wantOnNoScreen("cordon")

	d.note("The user repairs the storage.")
	repaired := time.Now()
	w.onEveryPath(ctx, t, dbs, w.Driver.HealPath)

	for _, db := range dbs {
		d.await(ctx, db.name+" writes again", func() bool { return db.hasWrittenSince(repaired) })
		db.wantIntact()
	}
	d.note("All pods write again.")

	d.awaitCalm(ctx)
	d.wantNoPageExcept(podDownAlert)
}

// The driver has no attachments, like one for NFS, so nothing keeps a ReadWriteOnce volume to one node. About 6 minutes
// after the kubelet has exited, Kubernetes would start a second copy of a pod that still runs.
func noSecondWriter(t *testing.T) {
	ctx, w := defaultsWorld(t, withValues(rig.ReplicasAvoid("node-1")...), func(cfg *rig.Config) { cfg.TwoDrivers = true })
	const name = "files"
	first := w.startDeploymentOnExport(ctx, t, name, "node-1")
	d := w.openDesk(ctx, t, "-n", rig.Namespace)
	w.awaitForecast(ctx, d, first.Name)

	node := w.NodeNamed("node-1")
	d.stopKubelet(ctx, node)
	stopped := time.Now()

	// The pod is not ready, and no other can take its place, so the user must still learn of it.
	d.await(ctx, "the page fires", func() bool { return len(d.firing(podDownAlert)) > 0 })

	d.await(ctx, "Kubernetes' eviction is overdue", func() bool {
		if pod := w.Pod(rig.Namespace, first.Name); pod == nil || pod.DeletionTimestamp != nil {
			t.Fatal("Kubernetes has evicted the first copy, which still writes")
		}
		return w.lastWriteOf(t, name, first).After(stopped.Add(7 * time.Minute))
	})

	d.awaitEvaluation(ctx)
	if len(d.firing(podDownAlert)) == 0 {
		t.Error("the page has ended, although the kubelet still does not report")
	}

	d.note("The user starts the kubelet.")
	rig.Must(t, node.Reconnect(ctx))

	_, err := w.AwaitRunning(ctx, first.Name, "")
	rig.Must(t, err)
	d.awaitCalm(ctx)
	d.wantNoPageExcept(podDownAlert)

	lines, err := w.Lines(name)
	rig.Must(t, err)
	if i := slices.IndexFunc(lines, func(l rig.Line) bool { return !strings.HasPrefix(l.Writer, string(first.UID)) }); i >= 0 {
		t.Errorf("%s has written to the volume too", lines[i].Writer)
	}
}

// These are step 4 and the cleanup of docs/guide.md, in a cluster where everything works.
func noPageForTheDrill(t *testing.T) {
	ctx, w := defaultsWorld(t, withDetachFence, withFrequentScrapes, withValues(rig.ReplicasAvoid("node-1")...))
	db := w.startProtected(ctx, t, "drill")[0]
	d := w.openDesk(ctx, t, "pod/"+db.pod.Name)
	d.await(ctx, "the screen says that the pod would move", func() bool { return strings.Contains(d.screen(), "would move") })

	d.stopKubelet(ctx, w.NodeNamed("node-1"))

	db.awaitMoved(ctx)
	d.note("The pod writes on %s.", db.pod.Spec.NodeName)
	db.wantCutOff(ctx)
	d.awaitMoveReported(ctx)

	d.note("The user reboots node-1.")
	w.powerCycle(ctx, t, "node-1")
	w.awaitClean(ctx, t, "node-1")

	d.awaitCalm(ctx)
	d.wantNoPageExcept()
	d.wantOnNoScreen(alarmingTexts...)
	d.wantOnNoScreen("error:")
}

func noPageForADeadLeader(t *testing.T) {
	ctx, w := defaultsWorld(t, withDetachFence, withFrequentScrapes)
	leader, err := w.AwaitLeaderPod(ctx)
	rig.Must(t, err)

	node := leader.Spec.NodeName
	rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))
	db := w.newProtected(ctx, t, "db", node)
	d := w.openDesk(ctx, t, "-n", rig.Namespace)

	d.noteFault(node + " loses power, with the pod and with ha-sidecar's leader " + leader.Name)
	rig.Must(t, w.NodeNamed(node).SwitchOff(ctx))

	standby, err := w.AwaitLeaderPod(ctx)
	rig.Must(t, err)
	d.note("%s on %s leads.", standby.Name, standby.Spec.NodeName)

	db.awaitMoved(ctx)
	d.note("The pod writes on %s.", db.pod.Spec.NodeName)

	d.awaitMoveReported(ctx)
	d.awaitQuery(ctx, fmt.Sprintf("ha_sidecar_acting{pod=%q} == 1", standby.Name))
	d.wantNoPageExcept()
	d.wantOnNoScreen(alarmingTexts...)
}

// withDetachFence declares the fence for rig.Class, and prepares the attacher as docs/guide.md says.
func withDetachFence(cfg *rig.Config) {
	cfg.Lax = true
	cfg.AttacherArgs = []string{rig.NoReconcile}
	cfg.Values = append(cfg.Values, "cluster.fences."+rig.Class+"="+string(classfence.Detach))
}

// withFrequentScrapes is for a scenario that must not page. At the default of 30 s, a short cause for a page could fall
// between two scrapes here, and still wake a user.
func withFrequentScrapes(cfg *rig.Config) {
	cfg.Values = append(cfg.Values, "monitoring.podMonitor.interval=2s")
}

// startProtected starts databases behind the detach fence, on one node after the other from node-1.
func (w *world) startProtected(ctx context.Context, t *testing.T, names ...string) (dbs []*database) {
	t.Helper()
	rig.Must(t, w.StartUpstream(ctx, "csi-provisioner"))

	for i, name := range names {
		dbs = append(dbs, w.newProtected(ctx, t, name, w.Nodes[i%len(w.Nodes)].Name))
	}
	return dbs
}

// newProtected starts a database whose StorageClass has passed fence test.
func (w *world) newProtected(ctx context.Context, t *testing.T, name, node string) *database {
	t.Helper()

	return w.newClaim(ctx, t, name).runOn(ctx, node)
}

// onEveryPath breaks or repairs the path from each node to each database's volume.
func (w *world) onEveryPath(ctx context.Context, t *testing.T, dbs []*database, change func(ctx context.Context, volume, node string) error) {
	t.Helper()

	for _, db := range dbs {
		for _, node := range w.Nodes {
			rig.Must(t, change(ctx, db.id(), node.Name))
		}
	}
}

// hasWrittenSince reports whether any pod of the database has written after a time.
func (db *database) hasWrittenSince(at time.Time) bool {
	db.t.Helper()

	lines, err := db.Lines(db.name)
	rig.Must(db.t, err)
	return len(lines) > 0 && lines[len(lines)-1].Nanos > at.UnixNano()
}

// startDeploymentOnExport starts a writer with a ReadWriteOnce claim of the driver without attachments, and returns its pod.
func (w *world) startDeploymentOnExport(ctx context.Context, t *testing.T, name, node string) *v1.Pod {
	t.Helper()

	pv, err := w.NewSecondVolume(ctx, name)
	rig.Must(t, err)
	rig.Must(t, w.ExportAt(ctx, rig.SecondDriver, pv.Spec.CSI.VolumeHandle))

	template, err := rig.WriterPod(name, node)
	rig.Must(t, err)
	writeSlowlyTo("log")(&template)

	_, err = w.Client.AppsV1().Deployments(rig.Namespace).Create(ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template,
			Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
		},
	}, metav1.CreateOptions{})
	rig.Must(t, err)

	var pods []*v1.Pod
	w.MustAwait(ctx, t, name+" runs", func() bool {
		pods = w.ReadyPods(rig.Namespace, template.Labels)
		return len(pods) > 0
	})
	if pods[0].Spec.NodeName != node {
		t.Fatalf("%s runs on %s and not on %s", name, pods[0].Spec.NodeName, node)
	}
	return pods[0]
}

// lastWriteOf returns when a pod has last written to a volume, or the zero time.
func (w *world) lastWriteOf(t *testing.T, volume string, pod *v1.Pod) time.Time {
	t.Helper()

	lines, err := w.Lines(volume)
	rig.Must(t, err)

	for _, line := range slices.Backward(lines) {
		if strings.HasPrefix(line.Writer, string(pod.UID)) {
			return time.Unix(0, line.Nanos)
		}
	}
	return time.Time{}
}

// awaitForecast adds what status says about a healthy pod to the desk's log.
func (w *world) awaitForecast(ctx context.Context, d *desk, pod string) {
	d.t.Helper()

	_, err := w.AwaitStatus(ctx, "the forecast for "+pod, func(s status.Status) bool { return len(s.Pods) == 1 }, "pod/"+pod)
	rig.Must(d.t, err)

	screen, err := w.Status(ctx, "pod/"+pod)
	rig.Must(d.t, err)

	d.note("The user runs kubectl ha-sidecar status pod/%s\n%s", pod, screen.Text)
}

// stopKubelet leaves a node whose pods keep writing, and whose machine still answers on the network. ha-sidecar does
// not count a refused connection to a loopback address as an answer, so we cut the agent off instead of ending it.
func (d *desk) stopKubelet(ctx context.Context, node *rig.Node) {
	d.t.Helper()

	d.noteFault("the kubelet of " + node.Name + " stops reporting, and its pod keeps writing")
	rig.Must(d.t, node.Partition(ctx))
}

// awaitMoveReported waits for the alert about a finished move, which also shows that the rules see the leader's metrics.
func (d *desk) awaitMoveReported(ctx context.Context) {
	d.t.Helper()

	d.await(ctx, "HASidecarPodMoved fires", func() bool { return len(d.firing("HASidecarPodMoved")) > 0 })
	d.awaitCalm(ctx)
}
