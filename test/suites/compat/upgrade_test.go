//go:build integration

package compat

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// changeTimeout limits one change of version, including the interrupted work.
const changeTimeout = 12 * time.Minute

var leaseValues = []string{"leaderElection.leaseDuration=12s", "leaderElection.renewDeadline=10s", "leaderElection.retryPeriod=1s"}

// fixture is a cluster in which one version replaces another.
type fixture struct {
	*rig.Rig
	t *testing.T
	// steady maps the databases that must stay undisturbed to their pods.
	steady map[string]types.UID
}

// An earlier version is killed while it provisions, attaches and fences, and this version finishes the
// work. With a release, the same then happens the other way, as in a rollback.
func TestEachTakesOverFromTheOther(t *testing.T) { forEachFormat(t, 0, eachTakesOver) }

func eachTakesOver(t *testing.T, last release) {
	versions, claims := last.successors(), 8
	if *all {
		claims = 60
	}
	if *all && last.isReleased {
		versions = slices.Repeat(versions, 3)
	}

	// Earlier versions read another field of a kubelet's report, and the first has no node monitor. But all of them ask the
	// controller plugin whether a volume is abnormal.
	fx := start(t, last, func(cfg *rig.Config) {
		cfg.Health = "legacy"
		cfg.SidecarArgs = append(cfg.SidecarArgs, "--legacy-abnormal=failover")
	})
	for _, name := range []string{"steady-1", "steady-2"} {
		fx.steady[name] = fx.database(rig.Context(t, changeTimeout), name, "").UID
	}
	for i, to := range versions {
		ctx, cancel := context.WithTimeoutCause(t.Context(), changeTimeout, fmt.Errorf("the change takes more than %v", changeTimeout))
		begun := time.Now()
		fx.replace(ctx, fmt.Sprintf("change-%d", i+1), claims, to)
		cancel()
		if t.Failed() {
			t.FailNow()
		}
		t.Logf("%s took over %d claims, a fence, a hold and a detach: %v", filepath.Dir(filepath.Join("this", to.Program)), claims, time.Since(begun).Round(time.Second))
	}
	fx.check(t.Context())
}

func start(t *testing.T, last release, change func(*rig.Config)) *fixture {
	t.Helper()
	// The path of a unix socket must be short.
	dir, err := os.MkdirTemp("", "ha-compat-")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), changeTimeout)
	defer cancel()
	cfg := rig.Config{
		Dir: dir, Nodes: 3, Replicas: 2, Release: last.Release,
		Values: append([]string{
			"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%", "failover.evictDeadline=3s",
			"failover.evictGraceMax=2s", "failover.holdOff=1s", "health.confirmAfter=1s", "health.interval=2s", "sidecar.timeout=5s",
		}, leaseValues...),
		SidecarArgs: []string{"--suspect-for=3s", "--workload-free-moves=100"},
		NodeArgs:    []string{"--volume-health-interval=500ms", "--lease-renew-interval=1s"},
		ClusterArgs: []string{"kube-controller-manager=--attach-detach-reconcile-sync-period=2s"},
	}
	change(&cfg)
	r, err := rig.Start(ctx, cfg)
	if err != nil {
		t.Fatalf("%v; the logs are in %s", err, filepath.Join(dir, "logs"))
	}
	t.Cleanup(func() {
		if err := r.Stop(); err != nil || t.Failed() {
			t.Errorf("%v; the logs are in %s", err, filepath.Join(dir, "logs"))
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return &fixture{Rig: r, t: t, steady: map[string]types.UID{}}
}

func (fx *fixture) must(err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

// database runs a writer on a volume of its own.
func (fx *fixture) database(ctx context.Context, name, node string) *v1.Pod {
	fx.t.Helper()
	_, err := fx.Provision(ctx, name)
	fx.must(err)
	return fx.writer(ctx, name, node)
}

// writer runs a writer on the claim of the same name.
func (fx *fixture) writer(ctx context.Context, name, node string) *v1.Pod {
	fx.t.Helper()
	template, err := rig.WriterPod(name, node)
	fx.must(err)
	pod, err := fx.RunStatefulSet(ctx, name, template)
	fx.must(err)
	return pod
}

// inFlight is the work that a change of version interrupts.
type inFlight struct {
	name   string
	claims []string
	// deleted is a claim that is deleted during CreateVolume.
	deleted string
	// fenced is a pod that does not stop and whose storage has failed. leaving is a pod whose volume is
	// being detached.
	fenced, leaving *v1.Pod
	faults          []string
}

// replace starts work, kills the running version, and lets the other one finish.
func (fx *fixture) replace(ctx context.Context, name string, claims int, to rig.Release) {
	fx.t.Helper()
	u := fx.begin(ctx, name, claims)
	if *records != "" && name == "change-1" {
		fx.must(fx.keepRecords(ctx, filepath.Join(*records, filepath.Base(fx.t.Name())), u))
	}
	fx.switchTo(ctx, to)
	fx.must(fx.Driver.Clear(ctx, u.faults...))
	fx.finish(ctx, u)
}

func (fx *fixture) killReplicas() {
	for _, s := range fx.Sidecars {
		s.Kill()
	}
}

// switchTo kills the running replicas and starts those of another version.
func (fx *fixture) switchTo(ctx context.Context, to rig.Release, flags ...string) {
	fx.t.Helper()
	fx.killReplicas()
	fx.must(fx.Upgrade(ctx, to))
	fx.must(fx.StartSidecars(ctx, 2, flags...))
}

func (fx *fixture) inject(ctx context.Context, u *inFlight, f simctl.Fault, hits int) {
	fx.t.Helper()
	id, err := fx.Driver.Inject(ctx, f)
	fx.must(err)
	u.faults = append(u.faults, id)
	if hits > 0 {
		_, err = fx.Driver.AwaitHits(ctx, id, hits)
		fx.must(err)
	}
}

// begin returns when the driver has the calls, and the fence is recorded.
func (fx *fixture) begin(ctx context.Context, name string, claims int) *inFlight {
	fx.t.Helper()
	u := &inFlight{name: name, fenced: fx.database(ctx, name+"-fenced", "node-1"), leaving: fx.database(ctx, name+"-leaving", "node-2")}
	handle, err := fx.Handle(name + "-leaving")
	fx.must(err)
	fx.must(fx.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, name+"-leaving", metav1.DeleteOptions{}))
	fx.must(fx.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, u.leaving.Name, metav1.DeleteOptions{}))
	fx.inject(ctx, u, simctl.Fault{Method: "ControllerUnpublishVolume", Volume: handle, Hang: true, Detach: true}, 1)

	handle, err = fx.Handle(name + "-fenced")
	fx.must(err)
	fx.must(fx.node(u.fenced.Spec.NodeName).Agent.Inject(ctx, nodectl.HangKill))
	fx.inject(ctx, u, simctl.Fault{Method: "ControllerUnpublishVolume", Volume: handle, Code: codes.Internal, Message: "the array is busy"}, 0)
	fx.must(fx.Driver.FailPath(ctx, handle, u.fenced.Spec.NodeName))
	fx.must(fx.Await(ctx, "the fence is recorded and the node held", func() bool {
		va := fx.Attachment(fx.VolumeOf(name+"-fenced").Name, u.fenced.Spec.NodeName)
		return va != nil && volume.Fenced(va) && fx.held(u.fenced.Spec.NodeName)
	}))

	// These calls still create their volumes after the caller has died.
	create, err := fx.Driver.Inject(ctx, simctl.Fault{Method: "CreateVolume", Hang: true, Detach: true, Times: claims})
	fx.must(err)
	u.faults = append(u.faults, create)
	for i := range claims {
		u.claims = append(u.claims, fmt.Sprintf("%s-claim-%d", name, i))
		_, err := fx.NewClaim(ctx, u.claims[i], rig.Class, nil)
		fx.must(err)
	}
	_, err = fx.Driver.AwaitHits(ctx, create, claims)
	fx.must(err)
	u.deleted, u.claims = u.claims[0], u.claims[1:]
	fx.must(fx.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Delete(ctx, u.deleted, metav1.DeleteOptions{}))
	return u
}

// finish waits until all interrupted work is done.
func (fx *fixture) finish(ctx context.Context, u *inFlight) {
	fx.t.Helper()
	for _, claim := range u.claims {
		_, err := fx.AwaitBound(ctx, rig.Namespace, claim)
		fx.must(err)
	}
	pv := fx.VolumeOf(u.name + "-leaving").Name
	fx.must(fx.Await(ctx, "the volume that was being detached is detached", func() bool {
		return fx.Attachment(pv, u.leaving.Spec.NodeName) == nil
	}))
	fx.awaitMoved(ctx, u.name+"-fenced", u.fenced)

	handle, err := fx.Handle(u.name + "-fenced")
	fx.must(err)
	fx.must(fx.Driver.HealPath(ctx, handle, u.fenced.Spec.NodeName))
	fx.must(fx.node(u.fenced.Spec.NodeName).Agent.Release(ctx))
	_, err = fx.Client.CoreV1().Nodes().Patch(ctx, u.fenced.Spec.NodeName, types.MergePatchType,
		[]byte(`{"metadata":{"annotations":{"`+volume.AnnotationUnfence+`":"the agent has stopped the old pod"}}}`), metav1.PatchOptions{})
	fx.must(err)
	fx.must(fx.Await(ctx, "the node is not held any more", func() bool { return !fx.held(u.fenced.Spec.NodeName) }))
	fx.must(fx.Await(ctx, "the journal is empty", func() bool {
		left, err := fx.journal(ctx)
		return err == nil && len(left) == 0
	}))
	fx.noneLeaked(ctx)
}

func (fx *fixture) node(name string) *rig.Node {
	return fx.Nodes[slices.IndexFunc(fx.Nodes, func(n *rig.Node) bool { return n.Name == name })]
}

func (fx *fixture) held(node string) bool {
	_, held := fx.Node(node).Annotations[volume.HoldKey(rig.Driver)]
	return held
}

// journal returns the journal's records by claim UID.
func (fx *fixture) journal(ctx context.Context) (map[string]string, error) {
	pages, err := fx.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(ctx, metav1.ListOptions{LabelSelector: "ha-sidecar.io/journal"})
	if err != nil {
		return nil, err
	}
	left := map[string]string{}
	for i := range pages.Items {
		maps.Copy(left, pages.Items[i].Data)
	}
	return left, nil
}

// noneLeaked checks that each volume of the driver has a PersistentVolume.
func (fx *fixture) noneLeaked(ctx context.Context) {
	fx.t.Helper()
	var leaked []string
	err := fx.Await(ctx, "each volume at the driver has its PersistentVolume", func() bool {
		volumes, err := fx.DriverVolumes(ctx)
		fx.must(err)
		leaked = nil
		for name := range volumes {
			if fx.PV(name) == nil {
				leaked = append(leaked, name)
			}
		}
		return len(leaked) == 0
	})
	if err != nil {
		fx.t.Errorf("%v; leaked are %v", err, leaked)
	}
}

// check verifies the invariants of the whole run.
func (fx *fixture) check(ctx context.Context) {
	fx.t.Helper()
	ledger, err := fx.Driver.Ledger(ctx)
	fx.must(err)
	fx.must(rig.CheckExclusive(ledger))
	for name, uid := range fx.steady {
		if pod := fx.Pod(rig.Namespace, name+"-0"); pod == nil || pod.UID != uid {
			fx.t.Errorf("%s was moved", name)
		}
		handle, err := fx.Handle(name)
		fx.must(err)
		if slices.ContainsFunc(ledger, func(e state.Entry) bool { return e.Volume == handle && e.Op == state.OpUnpublish }) {
			fx.t.Errorf("%s was detached", name)
		}
		_, err = fx.CheckVolume(name, string(uid))
		fx.must(err)
	}
}

// keepRecords saves the running version's stored records as fixtures.
func (fx *fixture) keepRecords(ctx context.Context, dir string, u *inFlight) error {
	journal, err := fx.journal(ctx)
	if err != nil {
		return err
	}
	files := map[string]string{}
	for uid, record := range journal {
		files["intent-"+uid+".json"] = record
	}
	va := fx.Attachment(fx.VolumeOf(u.name+"-fenced").Name, u.fenced.Spec.NodeName)
	files["fence.json"] = va.Annotations[volume.AnnotationFenced]
	files["hold.json"] = fx.Node(u.fenced.Spec.NodeName).Annotations[volume.HoldKey(rig.Driver)]
	errs := []error{os.MkdirAll(dir, 0o755)}
	for name, content := range files {
		errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(strings.TrimSpace(content)+"\n"), 0o600))
	}
	return errors.Join(errs...)
}
