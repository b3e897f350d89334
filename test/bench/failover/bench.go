package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/simdriver/state"
)

// setupWorkers bounds the concurrency of the set-up.
const setupWorkers = 10

// bench is a world and its StatefulSets, each of one pod on one volume of the
// same name.
type bench struct {
	*rig.Rig
	sets []string
}

// newBench creates the StatefulSets and waits until their pods run. change edits the i-th template.
func newBench(ctx context.Context, world *rig.Rig, sets int, every time.Duration, change func(i int, t *v1.PodTemplateSpec)) (*bench, error) {
	b := &bench{Rig: world}
	for i := range sets {
		b.sets = append(b.sets, setName(i))
	}
	err := all(setupWorkers, b.sets, func(i int, name string) error {
		if _, err := b.NewVolume(ctx, name); err != nil {
			return err
		}
		template, err := rig.WriterPod(name, "")
		if err != nil {
			return err
		}
		change(i, &template)
		container := &template.Spec.Containers[0]
		container.Command = append(container.Command, "--interval="+every.String())
		return b.CreateStatefulSet(ctx, name, template)
	})
	if err != nil {
		return nil, err
	}
	for _, name := range b.sets {
		if _, err := b.AwaitRunning(ctx, podOf(name), ""); err != nil {
			return nil, err
		}
	}
	return b, b.awaitLeases(ctx)
}

// awaitLeases waits until the sidecar can have seen every node renew its Lease. Until then it does not
// trust their reports.
func (b *bench) awaitLeases(ctx context.Context) error {
	leases, err := b.Client.CoordinationV1().Leases(v1.NamespaceNodeLease).Watch(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("watching the nodes' Leases: %w", err)
	}
	defer leases.Stop()
	waiting := map[string]bool{}
	for _, n := range b.Nodes {
		waiting[n.Name] = true
	}
	for len(waiting) > 0 {
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for the Leases of %v to be renewed: %w", slices.Sorted(maps.Keys(waiting)), context.Cause(ctx))
		case e, ok := <-leases.ResultChan():
			if !ok {
				return errors.New("the watch of the nodes' Leases ended")
			}
			if lease, is := e.Object.(*coordinationv1.Lease); is && e.Type == watch.Modified {
				delete(waiting, lease.Name)
			}
		}
	}
	return nil
}

// all calls do for each name, width at a time.
func all(width int, names []string, do func(i int, name string) error) error {
	errs := make([]error, len(names))
	slots := make(chan struct{}, width)
	var wg sync.WaitGroup
	for i, name := range names {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = do(i, name)
			<-slots
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func setName(i int) string { return fmt.Sprintf("db%03d", i) }

func podOf(set string) string { return set + "-0" }

func (b *bench) pod(set string) *v1.Pod { return b.Pod(rig.Namespace, podOf(set)) }

func (b *bench) failPath(ctx context.Context, set, node string) error {
	return b.Driver.FailPath(ctx, state.VolumeID(set), node)
}

func (b *bench) healPath(ctx context.Context, set, node string) error {
	return b.Driver.HealPath(ctx, state.VolumeID(set), node)
}

// pods are those of all StatefulSets, in their order.
func (b *bench) pods() []*v1.Pod {
	var pods []*v1.Pod
	for _, set := range b.sets {
		pods = append(pods, b.pod(set))
	}
	return pods
}

// cordon cordons or uncordons a node, and waits for the watch event.
func (b *bench) cordon(ctx context.Context, node string, on bool) error {
	patch := fmt.Appendf(nil, `{"spec":{"unschedulable":%t}}`, on)
	if _, err := b.Client.CoreV1().Nodes().Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("cordoning node %s: %w", node, err)
	}
	return b.Await(ctx, fmt.Sprintf("node %s is seen with unschedulable=%t", node, on), func() bool {
		n := b.Node(node)
		return n != nil && n.Spec.Unschedulable == on && on == slices.ContainsFunc(n.Spec.Taints, func(t v1.Taint) bool {
			return t.Key == v1.TaintNodeUnschedulable
		})
	})
}

// observation is a move as seen by a watch, with enough detail to find its requests in the audit log.
type observation struct {
	pod, from, to string
	// decider is the name prefix of the user that moves the pod.
	decider string
	// evicted: the node lost the path to the volume, and goes on running.
	evicted bool
	// attachment is the VolumeAttachment on the node to.
	attachment string
	begun      time.Time
	// givenUp is when a watch showed the node as unresponsive; zero for a lost path.
	givenUp time.Time
	// attached is when a watch delivered the new attachment.
	attached time.Time
	// wrote is when the pod wrote its first line there, where that was awaited.
	wrote time.Time
}

// watchMove waits until the pod runs elsewhere.
func (b *bench) watchMove(ctx context.Context, old *v1.Pod, begun time.Time) (observation, error) {
	pod, err := b.AwaitRunning(ctx, old.Name, string(old.UID))
	if err != nil {
		return observation{}, err
	}
	s := observation{pod: pod.Name, from: old.Spec.NodeName, to: pod.Spec.NodeName, begun: begun}
	if s.from == s.to {
		return s, fmt.Errorf("pod %s came back on %s", s.pod, s.to)
	}
	va := b.Attachment(pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName, s.to)
	if va == nil {
		return s, fmt.Errorf("pod %s runs on %s and no VolumeAttachment says so", s.pod, s.to)
	}
	s.attachment = va.Name
	return s, nil
}
