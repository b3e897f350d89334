//go:build integration

// Package massfailure simulates real and apparent mass failures of nodes, and checks that ha-sidecar moves no
// more pods than its circuit breaker and node checks allow.
package massfailure

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var all = flag.Bool("all", false, "run every failure, and not a sample of them")

// signalCtx is canceled by SIGINT or SIGTERM, so that the rig is always stopped.
var signalCtx context.Context

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(rig.RunTests(context.Background(), m, func(ctx context.Context) { signalCtx = ctx }, func(bool) error { return nil }))
}

const (
	// Each node runs one pod. --max-failing-nodes defaults to 20%.
	nodes, maxFailing = 10, 2
	// observeFor is how long to watch for further moves. A move starts within two seconds of a node failure.
	observeFor = 15 * time.Second
	timeout    = 5 * time.Minute
)

// failure is one scenario.
type failure struct {
	name string
	// least and most bound the number of moved pods, and why gives the reason.
	least, most int
	why         string
	// sample scenarios also run without -all.
	sample    bool
	configure func(*testing.T, *rig.Config)
	trigger   func(context.Context, *world) error
}

func TestMassFailures(t *testing.T) {
	var table strings.Builder
	out := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintf(out, "%d nodes with a pod each\tmoved\tallowed\twhy\n", nodes)
	for _, f := range failures {
		if !f.sample && !*all {
			continue
		}
		t.Run(f.name, func(t *testing.T) {
			allowed := fmt.Sprint(f.most)
			if f.least < f.most {
				allowed = fmt.Sprintf("%d to %d", f.least, f.most)
			}
			result := "not known"
			defer func() { _, _ = fmt.Fprintf(out, "%s\t%s\t%s\t%s\n", f.name, result, allowed, f.why) }()
			moved := f.run(t)
			if result = fmt.Sprint(moved); moved < f.least || moved > f.most {
				result += "  WRONG"
				t.Errorf("%d pods were moved, want %s: %s", moved, allowed, f.why)
			}
		})
	}
	_ = out.Flush()
	t.Logf("\n%s", &table)
}

// run runs the scenario in a new world and returns the number of moved pods.
func (f failure) run(t *testing.T) int {
	ctx, cancel := context.WithTimeoutCause(signalCtx, timeout, fmt.Errorf("it took longer than %v", timeout))
	defer cancel()
	w := startWorld(ctx, t, f.configure)
	rig.Must(t, f.trigger(ctx, w))

	// A young leader may first wait for Kubernetes' own eviction of a pod.
	rig.Must(t, w.Await(ctx, "the expected pods have moved", func() bool { return w.moved() >= f.least }))

	select {
	case <-time.After(observeFor):
	case <-ctx.Done():
		t.Fatal(context.Cause(ctx))
	}
	ledger, err := w.Driver.Ledger(ctx)
	rig.Check(t, errors.Join(err, rig.CheckExclusive(ledger)))
	return w.moved()
}

type world struct {
	*rig.Rig
	t *testing.T
}

// startWorld runs one pod on each node. The node grace period is short, but long enough for a busy
// machine.
func startWorld(ctx context.Context, t *testing.T, configure func(*testing.T, *rig.Config)) *world {
	t.Helper()
	dir := rig.TempDir(t)
	cfg := rig.Config{
		Dir: dir, AuditLog: filepath.Join(dir, "audit.log"), Nodes: nodes, Replicas: 1,
		Values: []string{
			"failover.mode=enforce", "failover.fence=detach", "failover.holdOff=1s", "health.confirmAfter=1s",
			"leaderElection.leaseDuration=8s", "leaderElection.renewDeadline=6s", "leaderElection.retryPeriod=1s",
		},
		SidecarArgs: []string{"--lease-grace=8s"},
		NodeArgs:    []string{"--lease-renew-interval=2s", "--lease-duration=16s"},
		ClusterArgs: []string{"kube-controller-manager=--node-monitor-grace-period=16s", "kube-controller-manager=--node-monitor-period=1s"},
	}
	if configure != nil {
		configure(t, &cfg)
	}
	w := &world{Rig: rig.StartTest(ctx, t, cfg), t: t}
	for _, do := range []func(context.Context, string) error{w.runPod, w.AwaitNodeReady} {
		for _, n := range w.Nodes {
			rig.Must(t, do(ctx, n.Name))
		}
	}
	return w
}

func podOf(node string) string { return "on-" + node + "-0" }

func (w *world) runPod(ctx context.Context, node string) error {
	// On a busy machine, the node may have missed a Lease renewal.
	if err := w.AwaitNodeReady(ctx, node); err != nil {
		return err
	}
	name := "on-" + node
	if _, err := w.NewVolume(ctx, name); err != nil {
		return err
	}
	template, err := rig.WriterPod(name, node)
	if err != nil {
		return err
	}
	template.Spec.Containers[0].Command = append(template.Spec.Containers[0].Command, "--interval=1s")
	pod, err := w.RunStatefulSet(ctx, name, template)
	if err == nil && pod.Spec.NodeName != node {
		err = fmt.Errorf("pod %s runs on %s, want %s", pod.Name, pod.Spec.NodeName, node)
	}
	return err
}

// moved counts the pods that were replaced or are being deleted.
func (w *world) moved() int {
	uids := map[types.UID]bool{}
	for _, ch := range w.Observer.Changes() {
		if pod, ok := ch.New.(*v1.Pod); ok && pod.Namespace == rig.Namespace {
			uids[pod.UID] = true
		}
	}
	moved := len(uids) - nodes
	for _, n := range w.Nodes {
		if pod := w.Pod(rig.Namespace, podOf(n.Name)); pod == nil || pod.DeletionTimestamp != nil {
			moved++
		}
	}
	return moved
}
