package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	// spareNodes never fail, and receive the moved pods.
	spareNodes = 2
	// offEvery is the time between two nodes that fail. Leases are renewed every ten seconds,
	// so that each node fails at another time after its renewal.
	offEvery = 13 * time.Second
)

// defaultsPhase measures from a power-off to the first write elsewhere. Failover is on and the circuit
// breaker off; all else has its defaults. With leader, ha-sidecar's leader dies with the node, and nodes
// fail one at a time.
func defaultsPhase(runs int, lease, leader bool, bar time.Duration) phase {
	p := phase{
		name: "defaults", title: fmt.Sprintf("Nodes powered off with the defaults of Kubernetes, %d in turn, with the circuit breaker off (--max-failing-nodes=100%%)", runs),
		bound: time.Duration(runs+2) * 3 * time.Minute,
		config: rig.Config{
			Nodes: runs + spareNodes, Replicas: 2, Values: []string{"failover.mode=enforce", "failover.fence=detach", "failover.maxFailingNodes=100%"},
			ClusterArgs: defaultLimits.args(),
		},
		measure: func(ctx context.Context, world *rig.Rig) (moved, _ []observation, err error) {
			b, err := newBench(ctx, world, runs, 100*time.Millisecond, func(i int, t *v1.PodTemplateSpec) {
				keepOn(t, append([]*rig.Node{world.Nodes[i]}, world.Nodes[runs:]...))
			})
			if err != nil {
				return nil, nil, err
			}
			moved = make([]observation, runs)
			width := runs
			if leader {
				width = 1
			}
			begun := time.Now()
			err = all(width, b.sets, func(i int, set string) error {
				if !leader {
					if err := sleepUntil(ctx, begun.Add(time.Duration(i)*offEvery)); err != nil {
						return err
					}
				}
				s, err := b.loseForGood(ctx, set, leader)
				moved[i] = s
				return err
			})
			return moved, nil, errors.Join(err, complete(world.Observer.Changes(), moved, false))
		},
		rows: offRows,
	}
	if lease {
		p.name += "-lease"
		p.title += ", with --node-failure=lease"
		p.config.SidecarArgs = []string{"--node-failure=lease"}
	}
	if leader {
		p.name += "-leader"
		p.title += ". The leader of ha-sidecar is killed with each"
	}
	p.bars = writesWithin(p.name, bar)
	return p
}

var offRows = []row{{what: "off -> writes elsewhere", of: offToWrote}, {what: "  of which off -> accepted", of: offToAccepted}}

func writesWithin(phase string, bar time.Duration) func(failovers, floor []Sample) []Bar {
	return func(failovers, _ []Sample) []Bar {
		return []Bar{{
			What:  fmt.Sprintf("%s: every pod writes elsewhere at most %v after its node was powered off", phase, bar),
			Limit: bar.Seconds(), Seconds: statsOf(pick(failovers, offToWrote)).Max,
		}}
	}
}

// loseForGood powers off the node of a StatefulSet's pod, and starts it again once the pod writes
// elsewhere.
func (b *bench) loseForGood(ctx context.Context, set string, leader bool) (observation, error) {
	old := b.pod(set)
	node, begun := b.node(old.Spec.NodeName), time.Now()
	if err := node.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		return observation{}, err
	}
	if leader {
		leads := b.Leader()
		if leads == nil {
			return observation{}, errors.New("no replica of ha-sidecar leads")
		}
		leads.Kill()
	}
	s, err := b.watchMove(ctx, old, begun)
	if err != nil {
		return s, err
	}
	s.decider = sidecarUser
	if s.wrote, err = b.AwaitFirstWrite(ctx, set, b.pod(set)); err != nil || !leader {
		return s, errors.Join(err, node.StartAgent(ctx))
	}
	_, err = b.StartSidecar(ctx)
	return s, errors.Join(err, node.StartAgent(ctx))
}

func sleepUntil(ctx context.Context, at time.Time) error {
	select {
	case <-time.After(time.Until(at)):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
