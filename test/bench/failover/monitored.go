package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
)

const (
	// monitoredNodes lose volumes, and their pods move to the spareNodes.
	monitoredNodes = 10
	// spareNodes never fail.
	spareNodes = 2
	// lostEvery is the time between two path losses. It is not a multiple of the monitor's interval.
	lostEvery = 7 * time.Second
	// evictedBar and wroteBar are how long it may take until the pod of a lost volume is
	// evicted, and until it writes elsewhere.
	evictedBar = 30 * time.Second
	wroteBar   = 45 * time.Second
)

// monitoredPhase measures from a path loss that only the node monitor detects to the first write
// elsewhere. Failover and the monitors are on and the circuit breaker off; all else has its defaults.
func monitoredPhase(runs int) phase {
	return phase{
		name:  "monitored",
		title: fmt.Sprintf("Paths to volumes are lost, %d in turn, and only the node monitors notice, with the circuit breaker off (--max-failing-nodes=100%%)", runs),
		bound: time.Duration(runs+10) * time.Minute,
		config: rig.Config{
			Nodes: monitoredNodes + spareNodes, Replicas: 2, Health: "none", FeatureGates: "CSIVolumeHealth=false",
			Values:      []string{"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%", "nodeMonitor.enabled=true"},
			ClusterArgs: defaultLimits.args(),
		},
		measure: func(ctx context.Context, world *rig.Rig) (moved, _ []observation, err error) {
			b, err := newBench(ctx, world, runs, 100*time.Millisecond, func(i int, t *v1.PodTemplateSpec) {
				keepOn(t, append([]*rig.Node{world.Nodes[i%monitoredNodes]}, world.Nodes[monitoredNodes:]...))
			})
			if err != nil {
				return nil, nil, err
			}
			moved = make([]observation, runs)
			begun := time.Now()
			err = all(runs, b.sets, func(i int, set string) error {
				if err := sleepUntil(ctx, begun.Add(time.Duration(i)*lostEvery)); err != nil {
					return err
				}
				s, err := b.losePath(ctx, set)
				moved[i] = s
				return err
			})
			return moved, nil, errors.Join(err, complete(world.Observer.Changes(), moved, false))
		},
		rows: []row{{what: "lost -> evicted", of: offToAccepted}, {what: "lost -> writes elsewhere", of: offToWrote}},
		bars: func(failovers []Sample) []Bar {
			return []Bar{
				{What: fmt.Sprintf("monitored: p99 of lost -> evicted is at most %v", evictedBar), Limit: evictedBar.Seconds(), Seconds: statsOf(pick(failovers, offToAccepted)).P99},
				{What: fmt.Sprintf("monitored: p99 of lost -> writes elsewhere is at most %v", wroteBar), Limit: wroteBar.Seconds(), Seconds: statsOf(pick(failovers, offToWrote)).P99},
			}
		},
	}
}

// losePath loses the path to the volume of a StatefulSet's pod until the pod writes elsewhere.
func (b *bench) losePath(ctx context.Context, set string) (observation, error) {
	old, begun := b.pod(set), time.Now()
	if err := b.failPath(ctx, set, old.Spec.NodeName); err != nil {
		return observation{}, err
	}
	s, err := b.watchMove(ctx, old, begun)
	if err != nil {
		return s, err
	}
	s.decider, s.evicted = sidecarUser, true
	s.wrote, err = b.AwaitFirstWrite(ctx, set, b.pod(set))
	return s, errors.Join(err, b.healPath(ctx, set, old.Spec.NodeName))
}

// keepOn restricts a pod to some nodes, preferring the first.
func keepOn(t *v1.PodTemplateSpec, nodes []*rig.Node) {
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	t.Spec.Affinity = rig.Prefer(names[0])
	t.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution = &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
		MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: names}},
	}}}
}

func sleepUntil(ctx context.Context, at time.Time) error {
	select {
	case <-time.After(time.Until(at)):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
