//go:build integration

// Package dropin plays the same sequences of user actions, driver errors and restarts against ha-sidecar, and against the
// real external-attacher and external-provisioner. Each side has a driver of its own on one control plane.
package dropin

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var release = flag.String("release", "", "a commit in bin/released to test in place of this tree")

const (
	// stepTimeout is far longer than a step or the start of a cluster takes.
	stepTimeout = 15 * time.Minute
	callTimeout = 2 * time.Second
)

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(rig.RunTests(context.Background(), m, func(context.Context) {}, func(bool) error { return nil }))
}

// side is a driver with its sidecars, and the namespace of its claims.
type side struct {
	namespace string
	driver    *driver
}

// world is the cluster. Its methods stop the test on error.
type world struct {
	*rig.Rig
	t            *testing.T
	ctx          context.Context
	ours, theirs side
	// spareZone is the zone of a node that belongs to no sequence.
	spareZone string
}

func startWorld(t *testing.T, change ...func(*rig.Config)) *world {
	t.Parallel()
	w := &world{t: t, ctx: rig.Context(t, stepTimeout), ours: side{"ours", newDriver(rig.Driver)}, theirs: side{"theirs", newDriver(rig.SecondDriver)}}
	cfg := rig.Config{
		Dir: rig.TempDir(t), FastControllers: true,
		Values: []string{"sidecar.controllers={attacher,provisioner}", "failover.holdOff=1s"},
		ClusterArgs: []string{
			"kube-controller-manager=--controllers=-node-lifecycle-controller,-persistentvolume-attach-detach-controller",
			"kube-controller-manager=--pvclaimbinder-sync-period=3s",
		},
	}
	if *release != "" {
		cfg.Release = rig.Release{Program: filepath.Join("released", *release, "ha-sidecar"), Chart: rig.Current.Chart}
	}
	for _, f := range change {
		f(&cfg)
	}
	var err error
	w.Rig, err = rig.StartWithDriver(w.ctx, cfg, w.ours.driver)
	w.must(err)
	t.Cleanup(func() { rig.Check(t, w.Stop()) })
	w.must(w.theirs.driver.ServeController(w.ctx, w.SecondSocket()))
	for _, s := range []side{w.ours, w.theirs} {
		t.Cleanup(s.driver.server.Stop)
		_, err := w.Client.CoreV1().Namespaces().Create(w.ctx, &v1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: s.namespace}}, metav1.CreateOptions{})
		w.must(err)
	}
	return w
}

// startSidecars starts both sides with the same flags. provisionerFlags are further ones.
func (w *world) startSidecars(provisionerFlags ...string) {
	common := slices.Concat(rig.NoRateLimit, []string{
		"--leader-election=false", "--timeout=" + callTimeout.String(), "--retry-interval-start=200ms", "--retry-interval-max=3s",
	})
	attacher := []string{"--reconcile-sync=2s"}
	provisioner := append([]string{"--strict-topology", "--extra-create-metadata"}, provisionerFlags...)
	second := []string{"--csi-address=" + w.SecondSocket()}
	w.must(w.StartSidecars(w.ctx, 1, slices.Concat(common, attacher, provisioner)...))
	_, err := w.StartPeer(w.ctx, "csi-attacher", slices.Concat(common, second, attacher)...)
	w.must(err)
	_, err = w.StartPeer(w.ctx, "csi-provisioner", slices.Concat(common, second, provisioner)...)
	w.must(err)
}

func (w *world) killSidecars() {
	for _, s := range w.Sidecars {
		s.Kill()
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	rig.Must(w.t, err)
}
