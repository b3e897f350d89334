//go:build integration

package dropin

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/test/kit/process"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

// election is quick, but lets a leader keep its lease on a busy machine.
var election = []string{
	"--leader-election", "--leader-election-lease-duration=15s", "--leader-election-renew-deadline=12s", "--leader-election-retry-period=1s",
}

// takeoverTimeout is many leases long.
const takeoverTimeout = 4 * time.Minute

// startPod starts a replica of a side's driver on a socket of its own, with the side's sidecars.
func (w *world) startPod(s side, name string) (stopDriver func()) {
	server, socket := s.driver.newServer(), filepath.Join(rig.TempDir(w.t), "csi.sock")
	w.t.Cleanup(server.Stop)
	w.must(serve(w.ctx, server, socket))
	flags := slices.Concat(election, []string{"--csi-address=" + socket, "--timeout=" + callTimeout.String(), "--retry-interval-max=3s"})
	if s == w.ours {
		w.must(w.StartSidecars(w.ctx, 1, flags...))
		return server.Stop
	}
	for _, program := range []string{"csi-attacher", "csi-provisioner"} {
		w.startUpstream(name, program, filepath.Dir(socket), flags)
	}
	return server.Stop
}

// startUpstream starts an upstream sidecar with the pod's name as its hostname, and waits until it has joined the election.
// The hostname is its identity there, so two replicas with the same one would both lead.
func (w *world) startUpstream(pod, program, logDir string, flags []string) {
	path, err := rig.Program(program)
	w.must(err)
	log, err := os.Create(filepath.Join(logDir, program+".log"))
	w.must(err)
	w.t.Cleanup(func() { rig.Check(w.t, log.Close()) })
	args := []string{
		"--uts", "sh", "-c", `hostname "$0" && exec "$@"`, pod,
		path, "--kubeconfig=" + w.Cluster.Kubeconfig(), "--leader-election-namespace=" + w.theirs.namespace,
	}
	p, err := process.Start(process.Config{Path: "unshare", Args: slices.Concat(args, flags), Log: log, ReadyText: "acquire leader lease"})
	w.must(err)
	w.t.Cleanup(p.Kill)
	select {
	case <-p.Ready():
	case <-p.Done():
		w.t.Fatalf("%s has exited: %v", program, p.Err())
	case <-w.ctx.Done():
		w.t.Fatalf("%s has not joined the election: %s", program, p.Tail())
	}
}

// wantUpstreamLeader checks that a pod holds the leases of both upstream sidecars.
func (w *world) wantUpstreamLeader(pod string) {
	w.t.Helper()
	leases, err := w.Client.CoordinationV1().Leases(w.theirs.namespace).List(w.ctx, metav1.ListOptions{})
	w.must(err)
	var holders []string
	for i := range leases.Items {
		holders = append(holders, ptr.Deref(leases.Items[i].Spec.HolderIdentity, ""))
	}
	if !slices.Equal(holders, []string{pod, pod}) {
		w.t.Fatalf("upstream's leases are held by %q, want %s for both", holders, pod)
	}
}

// bind creates a claim, and waits until it is bound.
func (u *user) bind() {
	u.createClaim(original)
	u.MustAwait(u.ctx, u.t, u.name()+" is bound", func() bool {
		v := u.observe().volumes[original]
		return v.Bound && v.HasPV
	})
}

// bindAndAttach creates a claim, and waits until its volume is attached.
func (u *user) bindAndAttach() {
	u.bind()
	u.attach(nodeA)
	u.MustAwait(u.ctx, u.t, u.name()+" is attached", func() bool { return u.observe().attachments[nodeA].Attached })
}

// This script needs its own cluster, because the sequences of TestSameActionsAsUpstream share one replica on each side.
func TestStandbyTakesOverWhenTheLeadersDriverIsGone(t *testing.T) {
	c := &comparison{world: startWorld(t)}
	before, after := c.begin("before", setting{}), c.begin("after", setting{})
	stopOurs, stopTheirs := c.startPod(c.ours, "leader"), c.startPod(c.theirs, "leader")
	// The first pods work, so they hold all leases when the standbys start.
	before.theirs.bindAndAttach()
	before.ours.bindAndAttach()
	c.startPod(c.ours, "standby")
	c.startPod(c.theirs, "standby")
	c.wantUpstreamLeader("leader")

	stopOurs()
	stopTheirs()
	stopped := time.Now()
	c.ctx = rig.Context(t, takeoverTimeout)
	// Upstream goes first, as the control.
	for _, u := range []*user{after.theirs, after.ours} {
		u.bindAndAttach()
		t.Logf("%s is attached %v after the driver has gone", u.name(), time.Since(stopped).Round(time.Second))
	}
	c.wantUpstreamLeader("standby")
	for _, s := range []*sequence{before, after} {
		now := s.observe()
		if err := s.check(now, true); err != nil {
			t.Errorf("%v: %s", err, s.describe(now))
		}
	}
}
