package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"github.com/ha-sidecar/ha-sidecar/test/kit/rig"
	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// clientLimits are those of kube-controller-manager.
type clientLimits struct {
	name, what string
	qps, burst int
}

var (
	defaultLimits = clientLimits{"default", "the default --kube-api-qps=20 --kube-api-burst=30", 20, 30}
	noLimits      = clientLimits{"unlimited", "no limit of requests", 1000000, 1000000}
)

// shortNodeGrace shortens kube-controller-manager's node grace period, which is not being measured.
var shortNodeGrace = []string{"kube-controller-manager=--node-monitor-grace-period=8s", "kube-controller-manager=--node-monitor-period=1s"}

var nodeRows = []row{
	{what: "signal -> accepted", of: signalToAccepted},
	{what: "accepted -> attached elsewhere", of: acceptedToAttached},
	{what: "script: signal -> accepted", scripted: true, of: signalToAccepted},
	{what: "script: accepted -> attached elsewhere", scripted: true, of: acceptedToAttached},
}

func (l clientLimits) args() []string {
	return []string{fmt.Sprintf("kube-controller-manager=--kube-api-qps=%d", l.qps), fmt.Sprintf("kube-controller-manager=--kube-api-burst=%d", l.burst)}
}

// nodeVolumesPhase measures many volumes on a powered-off node, with ha-sidecar's failover and then with
// kube-controller-manager alone. A pod may have several volumes.
func nodeVolumesPhase(volumes, pods int, limits clientLimits) phase {
	pods = min(volumes, pods)
	return phase{
		name: fmt.Sprintf("node-volumes-%d-%s", volumes, limits.name),
		title: fmt.Sprintf("A node with %d volumes is powered off, %d for each of %d pods, with the circuit breaker off (--max-failing-nodes=100%%, --moves-per-minute=100000).\n"+
			"kube-controller-manager has %s. The script: --failover-mode=off, all pods deleted by force and the node tainted out-of-service at once",
			pods*(volumes/pods), volumes/pods, pods, limits.what),
		bound: 20*time.Minute + time.Duration(volumes)*3*time.Second, // a node mounts them one by one
		config: rig.Config{
			Nodes: 3, Replicas: 1,
			Values: []string{
				"failover.mode=enforce", "failover.fence=detach", "failover.holdOff=1s", "health.confirmAfter=1s",
				"failover.maxFailingNodes=100%", "failover.movesPerMinute=100000",
			},
			SidecarArgs: []string{"--lease-grace=3s", "--workload-free-moves=1000"},
			NodeArgs:    []string{"--lease-renew-interval=1s"},
			ClusterArgs: append(limits.args(), shortNodeGrace...),
		},
		measure: func(ctx context.Context, world *rig.Rig) (moved, scripted []observation, err error) {
			b, err := crowd(ctx, world, pods, volumes/pods)
			if err != nil {
				return nil, nil, err
			}
			if moved, err = b.loseAll(ctx, 0, func([]*v1.Pod) error { return nil }); err != nil {
				return nil, nil, err
			}
			if _, err := b.Restart(ctx, "--failover-mode=off"); err != nil {
				return nil, nil, err
			}
			if scripted, err = b.loseAll(ctx, 1, func(old []*v1.Pod) error { return b.scriptAll(ctx, old) }); err != nil {
				return nil, nil, fmt.Errorf("without ha-sidecar: %w", err)
			}
			changes := world.Observer.Changes()
			// Unmounting them one by one would take longer than a node has to stop.
			err = b.Nodes[2].Agent.Inject(ctx, nodectl.PowerOff)
			return moved, scripted, errors.Join(err, complete(changes, moved, true), complete(changes, scripted, true))
		},
		rows: nodeRows,
	}
}

// crowd runs all pods on the first node.
func crowd(ctx context.Context, world *rig.Rig, pods, volumes int) (*bench, error) {
	b := &bench{Rig: world}
	var more []string
	for i := range pods {
		for j := 1; j < volumes; j++ {
			more = append(more, volumeOf(i, j))
		}
	}
	if err := all(setupWorkers, more, func(_ int, name string) error {
		_, err := b.NewVolume(ctx, name)
		return err
	}); err != nil {
		return nil, err
	}
	for _, n := range b.Nodes[1:] {
		if err := b.cordon(ctx, n.Name, true); err != nil {
			return nil, err
		}
	}
	return newBench(ctx, world, pods, 10*time.Second, func(i int, t *v1.PodTemplateSpec) {
		for j := 1; j < volumes; j++ {
			name := fmt.Sprintf("more-%d", j)
			t.Spec.Volumes = append(t.Spec.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{
				PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: volumeOf(i, j)},
			}})
			t.Spec.Containers[0].VolumeMounts = append(t.Spec.Containers[0].VolumeMounts, v1.VolumeMount{Name: name, MountPath: "/" + name})
		}
	})
}

// volumeOf names a further volume of the i-th pod.
func volumeOf(i, j int) string { return fmt.Sprintf("%s-%d", setName(i), j) }

// loseAll powers off a node with all pods, and waits until they run on the next one. It
// returns a move for each volume.
func (b *bench) loseAll(ctx context.Context, node int, script func(old []*v1.Pod) error) (moves []observation, err error) {
	from, to := b.Nodes[node], b.Nodes[node+1]
	if err := b.cordon(ctx, to.Name, false); err != nil {
		return nil, err
	}
	old, begun := b.pods(), time.Now()
	if err := from.Agent.Inject(ctx, nodectl.PowerOff); err != nil {
		return nil, err
	}
	if err := script(old); err != nil {
		return nil, err
	}
	pods, err := b.watchAll(ctx, old, begun)
	if err != nil {
		return nil, err
	}
	for i, s := range pods {
		s.decider = sidecarUser
		if node == 1 {
			s.decider = scriptUser
		}
		for _, v := range old[i].Spec.Volumes {
			va := b.Attachment(v.PersistentVolumeClaim.ClaimName, s.to)
			if va == nil {
				return nil, fmt.Errorf("pod %s runs on %s, and volume %s is not attached there", s.pod, s.to, v.PersistentVolumeClaim.ClaimName)
			}
			s.attachment = va.Name
			moves = append(moves, s)
		}
	}
	return moves, nil
}

func (b *bench) watchAll(ctx context.Context, old []*v1.Pod, begun time.Time) (moved []observation, err error) {
	for _, pod := range old {
		s, err := b.watchMove(ctx, pod, begun)
		if err != nil {
			return nil, err
		}
		moved = append(moved, s)
	}
	return moved, nil
}

// scriptAll leaves all but the deletion of the pods to kube-controller-manager.
func (b *bench) scriptAll(ctx context.Context, old []*v1.Pod) error {
	node := old[0].Spec.NodeName
	if err := b.awaitGivenUp(ctx, node); err != nil {
		return err
	}
	if err := b.taintOutOfService(ctx, node); err != nil {
		return err
	}
	return all(len(old), b.sets, func(i int, _ string) error { return b.forceDelete(ctx, old[i]) })
}

func (b *bench) awaitGivenUp(ctx context.Context, node string) error {
	return b.Await(ctx, node+" is given up", func() bool { return unreachable(b.Node(node)) })
}

func (b *bench) forceDelete(ctx context.Context, pod *v1.Pod) error {
	if err := b.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0)); err != nil {
		return fmt.Errorf("deleting pod %s: %w", pod.Name, err)
	}
	return nil
}

// taintOutOfService retries after a conflict, because kube-controller-manager writes other taints meanwhile.
func (b *bench) taintOutOfService(ctx context.Context, node string) error {
	return retry.RetryOnConflict(retry.DefaultRetry, func() error {
		nodes := b.Client.CoreV1().Nodes()
		n, err := nodes.Get(ctx, node, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("reading node %s: %w", node, err)
		}

		n.Spec.Taints = append(n.Spec.Taints, v1.Taint{Key: v1.TaintNodeOutOfService, Effect: v1.TaintEffectNoSchedule})
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": n.ResourceVersion}, "spec": map[string]any{"taints": n.Spec.Taints}})
		if err != nil {
			return err
		}
		_, err = nodes.Patch(ctx, node, types.MergePatchType, patch, metav1.PatchOptions{})
		return err
	})
}
