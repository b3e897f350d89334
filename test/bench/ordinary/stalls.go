package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/ha-sidecar/ha-sidecar/test/bench/world"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	shortestStall = 3 * time.Second
	longestStall  = 8 * time.Second
	// A gap is the time from the end of a stall to the next one.
	shortestGap = 2 * time.Second
	longestGap  = 8 * time.Second
	// aftermath is how long all nodes run on after the last stall. It is above --lease-grace, so that a fence which
	// the last stall has caused comes before the power-off.
	aftermath = 25 * time.Second
)

// stall is a time in which the replicas get no answer from the API server.
type stall struct {
	// ofServer means that the API server itself stops, so that the kubelets get no answer either. Otherwise only the
	// replicas' links stop.
	ofServer    bool
	length, gap time.Duration
}

// drawStalls returns n stalls of the API server and n of the links, in a random order.
func drawStalls(seed uint64, n int) []stall {
	random := rand.New(rand.NewPCG(seed, 0))
	between := func(least, most time.Duration) time.Duration {
		return least + time.Duration(random.Int64N(int64(most-least)))
	}

	var stalls []stall
	for _, i := range random.Perm(2 * n) {
		stalls = append(stalls, stall{ofServer: i < n, length: between(shortestStall, longestStall), gap: between(shortestGap, longestGap)})
	}
	return stalls
}

// stallAndPowerOff fails if the stalls start a failover. It then powers a node off, which shows that ha-sidecar
// was able to start one.
func (t *trial) stallAndPowerOff(ctx context.Context) error {
	o := t.bed.options
	fmt.Printf("    --seed=%d\n", o.seed)
	if err := world.Pause(ctx, warmUp); err != nil {
		return err
	}

	err := t.measureCPU(ctx, func() error {
		for _, s := range drawStalls(o.seed, o.stalls) {
			if err := t.stall(ctx, s); err != nil {
				return err
			}
		}
		return world.Pause(ctx, aftermath)
	})
	if err != nil {
		return err
	}

	if err := t.bed.checkUntouched(ctx); err != nil {
		return err
	}
	return t.powerOff(ctx, t.bed.rig.Nodes[0])
}

// stall makes one stall, and waits for the gap after it.
func (t *trial) stall(ctx context.Context, s stall) error {
	if s.ofServer {
		fmt.Printf("    %s: the API server stalls for %.1f s\n", time.Now().Format(time.TimeOnly), s.length.Seconds())
		if err := t.stallServer(ctx, s.length); err != nil {
			return fmt.Errorf("stalling the API server: %w", err)
		}
	} else {
		fmt.Printf("    %s: the links stall for %.1f s\n", time.Now().Format(time.TimeOnly), s.length.Seconds())
		t.stallLinks(ctx, s.length)
	}

	return world.Pause(ctx, s.gap)
}

func (t *trial) stallServer(ctx context.Context, length time.Duration) error {
	if err := t.bed.cluster.SignalAPIServer(syscall.SIGSTOP); err != nil {
		return err
	}
	rig.Pause(ctx, length)
	return t.bed.cluster.SignalAPIServer(syscall.SIGCONT)
}

func (t *trial) stallLinks(ctx context.Context, length time.Duration) {
	for _, r := range t.replicas {
		r.link.Freeze()
	}
	rig.Pause(ctx, length)
	for _, r := range t.replicas {
		r.link.Thaw()
	}
}

// powerOff powers the node off, and waits until its pod has moved.
func (t *trial) powerOff(ctx context.Context, node *rig.Node) error {
	fmt.Printf("    %s: %s loses power\n", time.Now().Format(time.TimeOnly), node.Name)
	off := time.Now()
	if err := node.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		return fmt.Errorf("powering %s off: %w", node.Name, err)
	}

	wrote, err := awaitMove(ctx, t.bed.rig, writerName(node))
	t.figures.Failover = wrote.Sub(off).Seconds()
	return errors.Join(err, checkOnlyTouched(t.bed.rig.Observer.Changes(), node.Name))
}

// awaitMove returns when a new pod of the StatefulSet first writes. It fails if the volume has lost a write.
func awaitMove(ctx context.Context, r *rig.Rig, set string) (time.Time, error) {
	old := r.Pod(rig.Namespace, set+"-0")
	if old == nil {
		return time.Time{}, fmt.Errorf("the StatefulSet %s has no pod", set)
	}

	pod, err := r.AwaitRunning(ctx, old.Name, string(old.UID))
	if err != nil {
		return time.Time{}, err
	}
	wrote, err := r.AwaitFirstWrite(ctx, set, pod)
	if err != nil {
		return time.Time{}, err
	}

	_, err = r.CheckVolume(set, string(old.UID), string(pod.UID))
	return wrote, err
}
