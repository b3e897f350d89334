package compat

import (
	"context"
	"errors"
	"fmt"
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

	"github.com/ha-sidecar/ha-sidecar/pkg/kri/virtualnode/nodectl"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/rig"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/simctl"
	"github.com/ha-sidecar/ha-sidecar/test/simdriver/state"
)

// changeBound is how long one change of version may take, with all that was under
// way.
const changeBound = 4 * time.Minute

// world is a cluster in which one version takes the place of another.
type world struct {
	*rig.Rig
	t *testing.T
	// steady are databases that nobody has a reason to touch, with their pods.
	steady map[string]types.UID
}

// The last release is killed in the middle of provisioning, attaching and fencing,
// and this version finishes all of it; then this one is killed, and the last release
// goes on, as after a roll back.
func TestEachTakesOverFromTheOther(t *testing.T) {
	changes, claims := 1, 8
	if *all {
		changes, claims = 3, 60
	}
	w := start(t)
	versions := []rig.Release{last, rig.Current}
	for i := range 2 * changes {
		to := versions[(i+1)%2]
		ctx, cancel := context.WithTimeoutCause(t.Context(), changeBound, fmt.Errorf("the change takes more than %v", changeBound))
		begun := time.Now()
		w.replace(ctx, fmt.Sprintf("change-%d", i+1), claims, to)
		cancel()
		if t.Failed() {
			t.FailNow()
		}
		t.Logf("%s took over %d claims, a fence, a hold and a detach: %v", filepath.Dir(filepath.Join("this", to.Program)), claims, time.Since(begun).Round(time.Second))
	}
	w.check(t.Context())
}

func start(t *testing.T) *world {
	t.Helper()
	// Unix sockets have short names: the world lives in a short directory.
	dir, err := os.MkdirTemp("", "ha-compat-")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), changeBound)
	defer cancel()
	r, err := rig.Start(ctx, rig.Config{
		Dir: dir, Nodes: 3, Replicas: 2, Release: last,
		Values: []string{
			"failover.mode=enforce", "failover.fence=unpublish", "failover.maxFailingNodes=100%", "failover.evictDeadline=3s",
			"failover.evictGraceMax=2s", "failover.holdOff=1s", "health.confirmAfter=1s", "health.interval=2s", "sidecar.timeout=5s",
			"leaderElection.leaseDuration=4s", "leaderElection.renewDeadline=3s", "leaderElection.retryPeriod=1s",
		},
		SidecarArgs: []string{"--suspect-for=3s", "--workload-free-moves=100"},
		NodeArgs:    []string{"--volume-health-interval=500ms", "--lease-renew-interval=1s"},
		ClusterArgs: []string{"kube-controller-manager=--attach-detach-reconcile-sync-period=2s"},
	})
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
	w := &world{Rig: r, t: t, steady: map[string]types.UID{}}
	for _, name := range []string{"steady-1", "steady-2"} {
		w.steady[name] = w.database(ctx, name, "").UID
	}
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// database runs a writer on a volume of its own.
func (w *world) database(ctx context.Context, name, node string) *v1.Pod {
	w.t.Helper()
	_, err := w.Provision(ctx, name)
	w.must(err)
	template, err := rig.WriterPod(name, node)
	w.must(err)
	pod, err := w.RunStatefulSet(ctx, name, template)
	w.must(err)
	return pod
}

// underWay is what one version is in the middle of.
type underWay struct {
	name   string
	claims []string
	// deleted is a claim that is gone while its volume is being made.
	deleted string
	// fenced is the pod of a database whose node does not stop it and whose storage
	// does not answer; leaving one whose volume is being detached.
	fenced, leaving *v1.Pod
	faults          []string
}

// replace lets the version that runs begin all it can, kills it, and lets the other
// one finish.
func (w *world) replace(ctx context.Context, name string, claims int, to rig.Release) {
	w.t.Helper()
	u := w.begin(ctx, name, claims)
	if *records != "" {
		w.must(w.keepRecords(ctx, *records, u))
		*records = ""
	}
	for _, s := range w.Sidecars {
		s.Kill()
	}
	w.must(w.Upgrade(ctx, to))
	for range 2 {
		_, err := w.StartSidecar(ctx)
		w.must(err)
	}
	w.must(w.Driver.Clear(ctx, u.faults...))
	w.finish(ctx, u)
}

func (w *world) inject(ctx context.Context, u *underWay, f simctl.Fault, hits int) {
	w.t.Helper()
	id, err := w.Driver.Inject(ctx, f)
	w.must(err)
	u.faults = append(u.faults, id)
	if hits > 0 {
		_, err = w.Driver.AwaitHits(ctx, id, hits)
		w.must(err)
	}
}

// begin returns when the driver has the calls, and the fence is recorded.
func (w *world) begin(ctx context.Context, name string, claims int) *underWay {
	w.t.Helper()
	u := &underWay{name: name, fenced: w.database(ctx, name+"-fenced", "node-1"), leaving: w.database(ctx, name+"-leaving", "node-2")}
	handle, err := w.Handle(name + "-leaving")
	w.must(err)
	w.must(w.Client.AppsV1().StatefulSets(rig.Namespace).Delete(ctx, name+"-leaving", metav1.DeleteOptions{}))
	w.must(w.Client.CoreV1().Pods(rig.Namespace).Delete(ctx, u.leaving.Name, metav1.DeleteOptions{}))
	w.inject(ctx, u, simctl.Fault{Method: "ControllerUnpublishVolume", Volume: handle, Hang: true, Detach: true}, 1)

	handle, err = w.Handle(name + "-fenced")
	w.must(err)
	w.must(w.node(u.fenced.Spec.NodeName).Agent.Inject(ctx, nodectl.HangKill))
	w.inject(ctx, u, simctl.Fault{Method: "ControllerUnpublishVolume", Volume: handle, Code: codes.Internal, Message: "the array is busy"}, 0)
	w.must(w.Driver.FailPath(ctx, handle, u.fenced.Spec.NodeName))
	w.must(w.Await(ctx, "the fence is recorded and the node held", func() bool {
		va := w.Attachment(w.VolumeOf(name+"-fenced").Name, u.fenced.Spec.NodeName)
		return va != nil && volume.Fenced(va) && w.held(u.fenced.Spec.NodeName)
	}))

	// Calls that go on after the caller died: the volumes are made behind its back.
	create, err := w.Driver.Inject(ctx, simctl.Fault{Method: "CreateVolume", Hang: true, Detach: true, Times: claims})
	w.must(err)
	u.faults = append(u.faults, create)
	for i := range claims {
		u.claims = append(u.claims, fmt.Sprintf("%s-claim-%d", name, i))
		_, err := w.NewClaim(ctx, u.claims[i], rig.Class, nil)
		w.must(err)
	}
	_, err = w.Driver.AwaitHits(ctx, create, claims)
	w.must(err)
	u.deleted, u.claims = u.claims[0], u.claims[1:]
	w.must(w.Client.CoreV1().PersistentVolumeClaims(rig.Namespace).Delete(ctx, u.deleted, metav1.DeleteOptions{}))
	return u
}

// finish waits until nothing of all that was under way is left.
func (w *world) finish(ctx context.Context, u *underWay) {
	w.t.Helper()
	for _, claim := range u.claims {
		_, err := w.AwaitBound(ctx, rig.Namespace, claim)
		w.must(err)
	}
	pv := w.VolumeOf(u.name + "-leaving").Name
	w.must(w.Await(ctx, "the volume that was being detached is detached", func() bool {
		return w.Attachment(pv, u.leaving.Spec.NodeName) == nil
	}))
	pod, err := w.AwaitRunning(ctx, u.fenced.Name, string(u.fenced.UID))
	w.must(err)
	if pod.Spec.NodeName == u.fenced.Spec.NodeName {
		w.t.Errorf("the fenced pod came back on %s", pod.Spec.NodeName)
	}
	_, err = w.CheckVolume(u.name+"-fenced", string(u.fenced.UID), string(pod.UID))
	w.must(err)

	handle, err := w.Handle(u.name + "-fenced")
	w.must(err)
	w.must(w.Driver.HealPath(ctx, handle, u.fenced.Spec.NodeName))
	w.must(w.node(u.fenced.Spec.NodeName).Agent.Release(ctx))
	_, err = w.Client.CoreV1().Nodes().Patch(ctx, u.fenced.Spec.NodeName, types.MergePatchType,
		[]byte(`{"metadata":{"annotations":{"`+volume.AnnotationUnfence+`":"the agent has stopped the old pod"}}}`), metav1.PatchOptions{})
	w.must(err)
	w.must(w.Await(ctx, "the node is not held any more", func() bool { return !w.held(u.fenced.Spec.NodeName) }))
	w.must(w.Await(ctx, "the journal is empty", func() bool {
		left, err := w.journal(ctx)
		return err == nil && len(left) == 0
	}))
	w.noneLeaked(ctx)
}

func (w *world) node(name string) *rig.Node {
	return w.Nodes[slices.IndexFunc(w.Nodes, func(n *rig.Node) bool { return n.Name == name })]
}

func (w *world) held(node string) bool {
	_, held := w.Node(node).Annotations[volume.HoldKey(rig.Driver)]
	return held
}

// journal is what is being created, by the claims' UIDs.
func (w *world) journal(ctx context.Context) (map[string]string, error) {
	pages, err := w.Client.CoreV1().ConfigMaps(rig.SidecarNamespace).List(ctx, metav1.ListOptions{LabelSelector: "ha-sidecar.io/journal"})
	if err != nil {
		return nil, err
	}
	left := map[string]string{}
	for i := range pages.Items {
		for key, record := range pages.Items[i].Data {
			left[key] = record
		}
	}
	return left, nil
}

// noneLeaked holds that each volume of the driver is that of a PersistentVolume.
func (w *world) noneLeaked(ctx context.Context) {
	w.t.Helper()
	var leaked []string
	err := w.Await(ctx, "each volume at the driver has its PersistentVolume", func() bool {
		volumes, err := w.DriverVolumes(ctx)
		w.must(err)
		leaked = nil
		for name := range volumes {
			if w.PV(name) == nil {
				leaked = append(leaked, name)
			}
		}
		return len(leaked) == 0
	})
	if err != nil {
		w.t.Errorf("%v; leaked are %v", err, leaked)
	}
}

// check looks at what must have been true all the time.
func (w *world) check(ctx context.Context) {
	w.t.Helper()
	ledger, err := w.Driver.Ledger(ctx)
	w.must(err)
	w.must(rig.CheckExclusive(ledger))
	for name, uid := range w.steady {
		if pod := w.Pod(rig.Namespace, name+"-0"); pod == nil || pod.UID != uid {
			w.t.Errorf("%s was moved", name)
		}
		handle, err := w.Handle(name)
		w.must(err)
		if slices.ContainsFunc(ledger, func(e state.Entry) bool { return e.Volume == handle && e.Op == state.OpUnpublish }) {
			w.t.Errorf("%s was detached", name)
		}
		_, err = w.CheckVolume(name, string(uid))
		w.must(err)
	}
}

// keepRecords writes what the version that runs has stored.
func (w *world) keepRecords(ctx context.Context, dir string, u *underWay) error {
	journal, err := w.journal(ctx)
	if err != nil {
		return err
	}
	files := map[string]string{}
	for uid, record := range journal {
		files["intent-"+uid+".json"] = record
	}
	va := w.Attachment(w.VolumeOf(u.name+"-fenced").Name, u.fenced.Spec.NodeName)
	files["fence.json"] = va.Annotations[volume.AnnotationFenced]
	files["hold.json"] = w.Node(u.fenced.Spec.NodeName).Annotations[volume.HoldKey(rig.Driver)]
	errs := []error{os.MkdirAll(dir, 0o755)}
	for name, content := range files {
		errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(strings.TrimSpace(content)+"\n"), 0o600))
	}
	return errors.Join(errs...)
}
