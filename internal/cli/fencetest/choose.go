package fencetest

import (
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/cli/drain"
	"github.com/ha-sidecar/ha-sidecar/internal/cli/scratch"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// nodesTried bounds the nodes whose drain is checked.
const nodesTried = 10

// chooseNode returns the writer's node: the one that is named, or else the one on which the test disturbs least.
func (r *run) chooseNode(ctx context.Context, tests []*test) (*v1.Node, error) {
	if r.node != "" {
		node, err := tests[0].getNode(ctx, r.node)
		if err != nil {
			return nil, err
		}
		if !nodestate.Reported(node).Ready() {
			return nil, fmt.Errorf("node %s is not Ready", node.Name)
		}
		return node, scratch.CheckNotFenced(node)
	}

	var drivers []string
	for _, t := range tests {
		drivers = append(drivers, classfence.DriverOf(t.class))
	}
	nodes, err := scratch.ListNodes(ctx, r.client, drivers)
	if err != nil {
		return nil, err
	}
	if len(nodes) < 2 {
		return nil, errors.New("the test needs two Ready nodes that are not cordoned and have the drivers of all its classes; name one StorageClass, or a node with --node")
	}

	drains := slices.ContainsFunc(tests, (*test).needsDrain)
	if err := scratch.SortByDisturbance(ctx, r.client, nodes, drains); err != nil {
		return nil, err
	}
	if !drains {
		return nodes[0], nil
	}
	return r.chooseDrainable(ctx, nodes[:min(len(nodes), nodesTried)])
}

// chooseDrainable returns the first node whose drain loses nothing. It prefers one on which no disruption budget keeps a pod.
func (r *run) chooseDrainable(ctx context.Context, nodes []*v1.Node) (*v1.Node, error) {
	var losses []error
	var withBudget []*v1.Node
	for _, node := range nodes {
		switch pods, err := r.drainer().Pods(ctx, node.Name); {
		case errors.Is(err, drain.ErrLoss):
			losses = append(losses, err)
		case err == nil && r.drainer().MayWaitForBudget(ctx, pods):
			withBudget = append(withBudget, node)
		default:
			return node, err
		}
	}

	if len(withBudget) > 0 {
		return withBudget[0], nil
	}
	return nil, errors.Join(losses...)
}
