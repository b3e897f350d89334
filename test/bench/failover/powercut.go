package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

const (
	// standbyWarmUp is how long a standby must have run to keep its observations when it takes over.
	standbyWarmUp = 30 * time.Second
	// powerCutBound limits one power cut, with the start of its cluster.
	powerCutBound = 8 * time.Minute
)

// PowerCut is one failover in a cluster of three nodes. Each has a new cluster, so that no earlier failure counts
// against a limit.
type PowerCut struct {
	placement placement

	Placement string `json:"placement"`
	Detection string `json:"nodeFailure"`
	// AfterRenewal is the time from the last renewal of the node's Lease to the cut.
	AfterRenewal time.Duration `json:"afterRenewalNanos"`
	// Took is the time from the cut to the pod's first write on another node.
	Took time.Duration `json:"tookNanos"`
	// Load is the machine's load average over the minute before that write.
	Load string `json:"load"`
	// Exits counts the replicas that ended by themselves. Nothing restarts them.
	Exits int `json:"exits"`
}

// run starts a cluster, measures the cut in it, and copies the cluster's logs to the directory logs.
func (c *PowerCut) run(ctx context.Context, logs string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, powerCutBound, fmt.Errorf("it took longer than %v", powerCutBound))
	defer cancel()

	// Unix socket paths are limited in length, so use a short directory.
	dir, err := os.MkdirTemp("", "ha-bench-")
	if err != nil {
		return err
	}

	world, err := rig.Start(ctx, rig.Config{
		Dir: dir, Nodes: 3,
		Values: []string{"failover.mode=enforce", "failover.fence=detach", "failover.nodeFailure=" + c.Detection},
	})
	if err == nil {
		err = c.measure(ctx, world)
		err = errors.Join(err, world.Stop())
	}
	return errors.Join(err, keepLogs(dir, logs))
}

// measure starts a leader, a standby and the pods, and cuts the power once the standby has warmed up.
func (c *PowerCut) measure(ctx context.Context, world *rig.Rig) error {
	leader, err := startLinkedReplica(ctx, world)
	if err != nil {
		return err
	}
	defer leader.close()
	if err := world.Await(ctx, leader.Name+" leads", leader.Leads); err != nil {
		return err
	}

	standby, err := startLinkedReplica(ctx, world)
	if err != nil {
		return err
	}
	defer standby.close()
	warmAt := time.Now().Add(standbyWarmUp)

	// Every node gets a pod, because a node without volumes could not be fenced by mistake.
	b, err := newBench(ctx, world, len(world.Nodes), 100*time.Millisecond, func(i int, t *v1.PodTemplateSpec) {
		t.Spec.Affinity = rig.Prefer(world.Nodes[i].Name)
	})
	if err != nil {
		return err
	}

	if err := sleepUntil(ctx, warmAt); err != nil {
		return err
	}
	return c.cut(ctx, b, leader, standby)
}

// cut powers off the node of the first pod, and records when the pod writes elsewhere.
func (c *PowerCut) cut(ctx context.Context, b *bench, leader, standby linkedReplica) error {
	set := b.sets[0]
	old := b.pod(set)
	node := b.node(old.Spec.NodeName)

	if err := b.AwaitHeartbeat(ctx, node.Name); err != nil {
		return err
	}
	rig.Pause(ctx, c.AfterRenewal)
	if !leader.Leads() || standby.Exited() {
		return errors.New("a replica has exited before the power cut")
	}

	off := time.Now()
	leader.lose(c.placement.leader)
	standby.lose(c.placement.standby)
	if err := node.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		return err
	}

	if _, err := b.watchMove(ctx, old, off); err != nil {
		return err
	}
	wrote, err := b.AwaitFirstWrite(ctx, set, b.pod(set))
	if err != nil {
		return err
	}

	c.Took = wrote.Sub(off)
	c.Load = load()
	for _, replica := range b.Sidecars {
		if replica.Err() != nil {
			c.Exits++
		}
	}

	_, err = b.CheckVolume(set, string(old.UID), string(b.pod(set).UID))
	return errors.Join(err, checkOnlyFenced(b.Observer.Changes(), node.Name))
}

// checkOnlyFenced fails if any node but the dead one was ever held, or had a volume fenced.
func checkOnlyFenced(changes []rig.Change, dead string) error {
	for _, change := range changes {
		switch obj := change.New.(type) {
		case *v1.Node:
			if obj.Name != dead && rig.HasTaint(obj, volume.HoldKey(rig.Driver)) {
				return fmt.Errorf("the healthy node %s was held", obj.Name)
			}
		case *storagev1.VolumeAttachment:
			if obj.Spec.NodeName != dead && volume.Fenced(obj) {
				return fmt.Errorf("the healthy node %s was fenced", obj.Spec.NodeName)
			}
		}
	}
	return nil
}

// linkedReplica is a replica of ha-sidecar with its own link to the API server.
type linkedReplica struct {
	*rig.Sidecar
	link *rig.Link
}

func startLinkedReplica(ctx context.Context, world *rig.Rig) (linkedReplica, error) {
	link, kubeconfig, err := world.LinkToAPI(ctx)
	if err != nil {
		return linkedReplica{}, err
	}

	sidecar, err := world.StartSidecar(ctx, "--kubeconfig="+kubeconfig)
	if err != nil {
		link.Close()
		return linkedReplica{}, err
	}
	return linkedReplica{Sidecar: sidecar, link: link}, nil
}

// lose does to the replica what the power cut would. A machine without power sends no reset either.
func (r linkedReplica) lose(what loss) {
	if what != losesNothing {
		r.link.Silence()
	}
	if what == losesPower {
		r.Kill()
	}
}

func (r linkedReplica) close() {
	r.Kill()
	r.link.Close()
}
