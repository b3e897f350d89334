//go:build integration

package e2e

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

var defaults = flag.Bool("defaults", false, "run the storage outage with the default settings of ha-sidecar, and API outages of 3 minutes, which takes 15 minutes")

// outage makes the storage unreachable from all nodes for a while. Existing mounts stay dead afterwards.
type outage struct {
	*world
	t   *testing.T
	dbs []*database
	// begun is when the first path was lost.
	begun time.Time
}

// After a storage outage, every pod has a dead mount that only the node monitors detect. All databases
// write again without manual intervention.
func TestPodsLeaveDeadMountsAfterAnOutage(t *testing.T) {
	t.Parallel()
	lasts, bound := 5*time.Second, 5*time.Minute
	cfg := rig.Config{
		Nodes: 3, Replicas: 2, Health: "none", FeatureGates: "CSIVolumeHealth=false",
		Values: []string{"failover.mode=enforce", "nodeMonitor.enabled=true"},
	}
	if *defaults {
		lasts, bound = 2*time.Minute, 30*time.Minute
	} else {
		cfg.Values = append(append(cfg.Values, "nodeMonitor.interval=2s"), quickValues...)
		cfg.SidecarArgs = []string{"--storm-cooldown=10s"}
	}
	w := ownWorld(t, cfg)
	ctx := rig.Context(t, bound)
	o := &outage{world: w, t: t}
	for i := range 6 {
		o.dbs = append(o.dbs, w.startDatabase(ctx, t, fmt.Sprintf("outage-%d", i+1), w.Nodes[i%3].Name))
	}
	o.begin(ctx, lasts)
	o.end(ctx)
	for _, db := range o.dbs {
		db.awaitMoved(ctx)
		t.Logf("%8s  %s writes on %s", o.since(time.Now()), db.name, db.pod.Spec.NodeName)
	}
	o.dbs[0].await(ctx, "the circuit breaker closes", func() bool { return len(w.Events(rig.Driver, "FailoverBreakerClosed")) > 0 })
	o.dbs[0].await(ctx, "no node is held any more", func() bool {
		return !slices.ContainsFunc(w.Nodes, func(n *rig.Node) bool { return held(w.Node(n.Name)) })
	})
	for _, line := range o.timeline() {
		t.Log(line)
	}
	most := o.mostDown()
	t.Logf("at most %d of %d pods were down at once", most, len(o.dbs))
	if most > 2 {
		t.Errorf("%d pods were down at once, want at most those of one node, 2", most)
	}
}

// begin breaks all paths and checks that nothing moves for the given time, except the early trial of the defaults.
func (o *outage) begin(ctx context.Context, lasts time.Duration) {
	o.t.Helper()
	o.begun = time.Now()
	for _, db := range o.dbs {
		for _, node := range o.Nodes {
			rig.Must(o.t, o.Driver.FailPath(ctx, db.id(), node.Name))
		}
		db.failed = []string{db.pod.Spec.NodeName}
	}
	o.dbs[0].await(ctx, "the circuit breaker opens", func() bool { return len(o.Events(rig.Driver, "FailoverBreakerOpen")) > 0 })
	for _, db := range o.dbs {
		db.awaitEvent(ctx, "FailoverDelayed", "BreakerOpen")
	}
	select {
	case <-time.After(time.Until(o.begun.Add(lasts))):
	case <-ctx.Done():
		o.t.Fatal(context.Cause(ctx))
	}

	others := slices.Clone(o.dbs)
	if *defaults {
		trial := slices.IndexFunc(others, func(db *database) bool { return db.hasPodEvent("FailoverEvicted", "") })
		if trial < 0 {
			o.t.Fatal("no pod was evicted as a trial")
		}
		others = slices.Delete(others, trial, trial+1)
	}
	for _, db := range others {
		db.wantUntouched(ctx)
	}
}

// end repairs all paths except those of existing mounts.
func (o *outage) end(ctx context.Context) {
	o.t.Helper()
	for _, db := range o.dbs {
		for _, node := range o.Nodes {
			if node.Name == db.pod.Spec.NodeName {
				continue
			}
			rig.Must(o.t, o.Driver.HealPath(ctx, db.id(), node.Name))
		}
	}
	o.t.Logf("%8s  the storage is back; every mount stays dead", o.since(time.Now()))
}

func (o *outage) since(at time.Time) string {
	return at.Sub(o.begun).Round(100 * time.Millisecond).String()
}

// timeline lists the changes to the circuit breaker, the nodes and the pods.
func (o *outage) timeline() (lines []string) {
	for _, ch := range o.Observer.Changes() {
		if ch.At.Before(o.begun) {
			continue
		}
		what := ""
		switch obj := ch.New.(type) {
		case *v1.Event:
			if obj.InvolvedObject.Kind == "CSIDriver" && strings.HasPrefix(obj.Reason, "FailoverBreaker") {
				what = obj.Reason + ": " + obj.Message
			}
		case *v1.Node:
			old, _ := ch.Old.(*v1.Node)
			switch {
			case held(obj) && !held(old):
				what = obj.Name + " is held"
			case !held(obj) && held(old):
				what = obj.Name + " is released"
			}
		case *v1.Pod:
			old, _ := ch.Old.(*v1.Pod)
			switch {
			case old == nil:
				what = obj.Name + " is made again"
			case obj.DeletionTimestamp != nil && old.DeletionTimestamp == nil:
				what = obj.Name + " is asked to leave " + obj.Spec.NodeName
			case isRunning(obj) && !isRunning(old):
				what = obj.Name + " runs on " + obj.Spec.NodeName
			}
		}
		if what != "" {
			lines = append(lines, fmt.Sprintf("%8s  %s", o.since(ch.At), what))
		}
	}
	return lines
}

func isRunning(pod *v1.Pod) bool {
	return pod != nil && pod.Status.Phase == v1.PodRunning && pod.DeletionTimestamp == nil
}

// mostDown returns the peak number of databases without a running pod.
func (o *outage) mostDown() (most int) {
	down := map[string]bool{}
	for _, ch := range o.Observer.Changes() {
		pod, ok := ch.New.(*v1.Pod)
		if ch.Verb == "deleted" {
			pod, ok = ch.Old.(*v1.Pod)
		}
		if !ok || ch.At.Before(o.begun) || !slices.ContainsFunc(o.dbs, func(db *database) bool { return db.name+"-0" == pod.Name }) {
			continue
		}
		if down[pod.Name] = ch.Verb == "deleted" || !isRunning(pod); !down[pod.Name] {
			delete(down, pod.Name)
		}
		most = max(most, len(down))
	}
	return most
}
