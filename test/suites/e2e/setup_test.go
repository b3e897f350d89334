//go:build integration

package e2e

import (
	"context"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const terminalLines = 24

var failedCheck = regexp.MustCompile(`(?m)^[!×] `)

// brokenSetUp is a mistake, and what status says about it.
type brokenSetUp struct {
	name string
	// make makes the mistake, in a cluster in which the database is protected. mend follows the advice.
	make mistake
	// findings are all of rig.Findings.
	findings []string
	exitCode int
	// texts are on the screen of -o wide.
	texts []string
}

type mistake func(ctx context.Context, db *database) (mend func())

// Those that need a kubelet's port-forward are in test/suites/real: one replica, and a Lease that an uninstall has left.
var sidecarSetUps = []brokenSetUp{
	{
		"a misspelt annotation", annotating("statefulset/set-up", "ha-sidecar.io/failvoer=disabled"),
		[]string{"UnknownAnnotation"}, 0, []string{"StatefulSet default/set-up has ha-sidecar.io/failvoer", "the nearest is ha-sidecar.io/failover"},
	},
	{
		"an annotation on the wrong kind", annotating("pvc/set-up", volume.AnnotationAllowUnsafe+"=true"),
		[]string{"MisplacedAnnotation"}, 0, []string{"not read on a PersistentVolumeClaim", "set it on a Pod"},
	},
	{
		"a value in capitals", annotating("namespace/default", volume.ScopeKey+"=Disabled"),
		[]string{"InvalidAnnotation", "LostPath:ScopeInvalid", "DeadNode:ScopeInvalid"}, 3, []string{"Namespace default has", "set it to enabled or disabled"},
	},
	{
		"a pause that was left on a node", annotating("node/node-1", volume.AnnotationPaused+"=upgrade"),
		[]string{"LostPath:Paused", "DeadNode:Paused"}, 3, []string{"default/set-up-0", "remove annotation ha-sidecar.io/paused"},
	},
	{
		"a budget that allows no eviction", addBudget,
		[]string{"LostPath:DisruptionBudget"}, 3, []string{"disruption budget set-up allows no eviction", "relax the budget"},
	},
	{
		"a pod with a hostPath", addPodWithHostPath,
		[]string{"DeadNode:UnsafeVolume"}, 3, []string{"default/with-host-path-0", "annotate the pod ha-sidecar.io/allow-unsafe-volumes=true"},
	},
	{
		"no node monitor", removeMonitor,
		[]string{"LostPath:NotMonitored"}, 3, []string{"no node monitor has reported", "nodeMonitor.enabled"},
	},
	{
		"a node plugin that does not tolerate the hold", addIntolerantPlugin,
		[]string{"HoldNotTolerated"}, 0, []string{"DaemonSet default/plugin", "{key: " + volume.HoldKey(rig.Driver) + ", operator: Exists}"},
	},
	{
		"a missing permission", revokeEviction,
		[]string{"MissingPermission", "LostPath:MissingPermission"}, 3, []string{"may not create pods/eviction", "upgrade the chart"},
	},
	{
		"a policy that denies the hold", denyTaints,
		[]string{"MissingPermission", "LostPath:MissingPermission", "DeadNode:MissingPermission"}, 3, []string{unknownTaint, "exempt its ServiceAccount"},
	},
	{
		"no fence", running("--fence=none"),
		[]string{"DeadNode:NoFence"}, 3, []string{"set --fence"},
	},
	{
		"observe", running("--failover-mode=observe"),
		[]string{"NotEnforcing", "Observed"}, 3, []string{"enforce would move 1", "set --failover-mode=enforce"},
	},
	{
		"a timeout that outlasts the drain", running("--provisioner-timeout=1m"),
		[]string{"TimeoutExceedsDrain"}, 0, []string{"may take 1m0s", "raise --drain-timeout"},
	},
	{
		"external-attacher keeps its lease", keepAttacher,
		[]string{"LeaseBlocked", "NotSurveyed"}, 3, []string{"not acting", "external-attacher-leader-", "Remove external-attacher"},
	},
}

var clusterSetUps = []brokenSetUp{
	{
		"a typo in --drivers", running("--drivers=sim.csi.ha-sidcar.io"),
		[]string{"UnknownDriver", "LostPath:NotWatched", "DeadNode:NotWatched"}, 3, []string{"sim.csi.ha-sidcar.io, which has no CSIDriver", "kubectl get csidrivers"},
	},
	{
		"a power device with an old password", outdatePassword,
		[]string{"PowerDeviceUnreachable"}, 3, []string{"did not answer at the last check: node-2", "check its address and credentials"},
	},
}

func (w *world) sidecarSetUpsAreFound(t *testing.T) {
	w.startDatabase(testContext(t), t, "set-up", "node-1").wantFound(sidecarSetUps)
}

func (w *world) clusterSetUpsAreFound(t *testing.T) {
	for _, node := range w.Nodes {
		ctx := rig.Context(t, 2*testTimeout)
		rig.Must(t, w.Cordon(ctx, node.Name, true))
		w.powerTest(ctx, t, node.Name, 0, w.Devices()...)
		rig.Must(t, w.Cordon(ctx, node.Name, false))
		w.awaitClean(ctx, t, node.Name)
	}
	w.startOnDisk(testContext(t), t, "set-up", "node-3").wantFound(clusterSetUps)
}

// wantFound checks that status finds each mistake and nothing else, and nothing at all before and after it.
func (db *database) wantFound(setUps []brokenSetUp) {
	db.MustFind(testContext(db.t), db.t, nil).Want(db.t, 0, "1 of 1")
	for _, setUp := range setUps {
		db.t.Run(setUp.name, func(t *testing.T) {
			ctx := rig.Context(t, 3*testTimeout)
			reportTo(t, db)
			mend := setUp.make(ctx, db)
			screen, err := db.AwaitFindings(testContext(t), setUp.findings, "-o=wide")
			rig.Check(t, err) // the next mistake needs this one mended
			screen.Want(t, setUp.exitCode, setUp.texts...)
			wantNoPassword(t, "the status", screen.Text)
			db.wantOverview(ctx, setUp.exitCode)
			mend()
			if screen := db.MustFind(ctx, t, nil); screen.ExitCode != 0 {
				t.Errorf("the exit code is still %d:\n%s", screen.ExitCode, screen.Text)
			}
		})
	}
}

// wantOverview checks that the short screen marks a mistake too, and fits a terminal.
func (db *database) wantOverview(ctx context.Context, exitCode int) {
	db.t.Helper()
	screen, err := db.Status(ctx)
	rig.Must(db.t, err)

	screen.Want(db.t, exitCode, "Add -o wide for")
	wantNoPassword(db.t, "the overview", screen.Text)
	if !failedCheck.MatchString(screen.Text) || strings.Count(screen.Text, "\n") >= terminalLines {
		db.t.Errorf("want a warning or an error, in fewer than %d lines", terminalLines)
	}
}

func (db *database) kubectl(ctx context.Context, args ...string) {
	db.t.Helper()
	if out, err := db.Cluster.Command(ctx, append([]string{"kubectl"}, args...)...).CombinedOutput(); err != nil {
		db.t.Fatalf("kubectl %v: %v: %s", args, err, out)
	}
}

func annotating(object, pair string) mistake {
	return func(ctx context.Context, db *database) func() {
		key, _, _ := strings.Cut(pair, "=")
		db.kubectl(ctx, "annotate", object, pair)
		return func() { db.kubectl(ctx, "annotate", object, key+"-") }
	}
}

func running(flag string) mistake {
	return func(ctx context.Context, db *database) func() {
		db.restartSidecar(ctx, flag)
		return func() { db.restartSidecar(ctx) }
	}
}

func addBudget(ctx context.Context, db *database) func() {
	db.denyByBudget(ctx)
	// Without the policy, even a budget that needs no pod keeps its last one while that is not Ready.
	const relaxed = `{"spec":{"minAvailable":0,"unhealthyPodEvictionPolicy":"AlwaysAllow"}}`
	return func() { db.kubectl(ctx, "patch", "pdb", db.name, "--patch", relaxed) }
}

func addPodWithHostPath(ctx context.Context, db *database) func() {
	other := db.startDatabase(ctx, db.t, "with-host-path", "node-1", addHostPath)
	return func() { other.annotatePod(ctx, volume.AnnotationAllowUnsafe, "true") }
}

func removeMonitor(ctx context.Context, db *database) func() {
	node := db.NodeNamed(db.pod.Spec.NodeName)
	rig.Must(db.t, node.Monitor.Stop(testTimeout))
	db.kubectl(ctx, "annotate", "csinode", node.Name, volume.NodeReportKey(rig.Driver)+"-")
	return func() { rig.Must(db.t, node.StartMonitor(ctx)) }
}

// addIntolerantPlugin runs a DaemonSet with the directories of a node plugin.
func addIntolerantPlugin(ctx context.Context, db *database) func() {
	template := v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "plugin"}}, Spec: stateless("node-2")}
	for name, dir := range map[string]string{"registration": "plugins_registry", "socket": "plugins/" + rig.Driver} {
		addVolume(&template, name, v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{
			Path: filepath.Join(db.dir, "kubelet", dir), Type: new(v1.HostPathDirectoryOrCreate),
		}})
	}
	db.runDaemonSet(ctx, db.t, template)
	return func() {
		db.kubectl(ctx, "patch", "daemonset", "plugin", "--patch", "spec: {template: {spec: {tolerations: [{key: "+volume.HoldKey(rig.Driver)+", operator: Exists}]}}}")
	}
}

func revokeEviction(ctx context.Context, db *database) func() {
	rig.Must(db.t, db.Revoke(ctx, "pods/eviction"))
	return func() { rig.Must(db.t, db.Regrant(ctx)) }
}

const unknownTaint = "only the taints of Kubernetes are allowed"

func denyTaints(ctx context.Context, db *database) func() {
	rig.Must(db.t, db.AddAdmissionRule(ctx, "taints", rig.AdmissionRule{
		Operation: admissionv1.Update, Resource: "nodes", Message: unknownTaint,
		Allow: `!has(object.spec.taints) || object.spec.taints.all(t, t.key.startsWith("node.kubernetes.io/"))`,
	}))
	rig.Cleanup(db.t, testTimeout, func(ctx context.Context) { rig.Check(db.t, db.DisableAdmissionRule(ctx, "taints")) })
	return func() {
		exemption := `spec: {matchConditions: [{name: exempt, expression: '!request.userInfo.username.endsWith(":sim-ha-sidecar")'}]}`
		db.kubectl(ctx, "patch", "validatingadmissionpolicy", "taints", "--patch", exemption)
	}
}

// keepAttacher starts ha-sidecar beside the real external-attacher. It is reported after two durations of a lease.
func keepAttacher(ctx context.Context, db *database) func() {
	rig.Must(db.t, db.StopSidecars())
	attacher, err := db.StartOther(ctx, "csi-attacher", "/metrics", "--leader-election", "--leader-election-namespace="+rig.SidecarNamespace)
	rig.Must(db.t, err)
	db.await(ctx, "external-attacher leads", func() bool {
		lease, err := db.Client.CoordinationV1().Leases(rig.SidecarNamespace).Get(ctx, "external-attacher-leader-"+strings.ReplaceAll(rig.Driver, ".", "-"), metav1.GetOptions{})
		return err == nil && ptr.Deref(lease.Spec.HolderIdentity, "") != ""
	})
	_, err = db.StartSidecar(ctx, "--leader-election-lease-duration=12s", "--leader-election-renew-deadline=10s")
	rig.Must(db.t, err)
	return attacher.Kill
}

func outdatePassword(_ context.Context, db *database) func() {
	devices := db.Devices()
	devices[1].Parameters["password"] += "-old"
	rig.Must(db.t, db.WritePowerFile(devices...))
	return func() { rig.Must(db.t, db.WritePowerFile(db.Devices()...)) }
}
