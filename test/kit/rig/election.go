package rig

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

// Election is a program whose replicas compete for a Lease. It needs Config.ControlPlaneOnNodes.
type Election struct {
	// Program is the name of the replicas' processes.
	Program string

	rig              *Rig
	namespace, lease string
	// deployment runs the replicas, in the Lease's namespace. It is empty if each machine runs one outside a pod.
	deployment string
}

// Leadership is the time from one replica's election to the next election.
type Leadership struct {
	Node  string
	Began time.Time
}

// SidecarElection returns the election of ha-sidecar, which must be installed.
func (r *Rig) SidecarElection() Election {
	return Election{Program: "ha-sidecar", rig: r, namespace: SidecarNamespace, lease: r.leaderLease(), deployment: r.chart.name}
}

// AttacherElection returns the election of external-attacher, which runs with Config.ClusterMode.
func (r *Rig) AttacherElection() Election {
	return Election{
		Program: "csi-attacher", rig: r, namespace: metav1.NamespaceSystem,
		lease: "external-attacher-leader-" + strings.ReplaceAll(Driver, ".", "-"), deployment: baseName(Driver) + "-controller",
	}
}

// ControllerManagerElection returns the election of kube-controller-manager.
func (r *Rig) ControllerManagerElection() Election {
	return Election{Program: controllerManager, rig: r, namespace: metav1.NamespaceSystem, lease: controllerManager}
}

// SchedulerElection returns the election of kube-scheduler.
func (r *Rig) SchedulerElection() Election {
	const scheduler = "kube-scheduler"
	return Election{Program: scheduler, rig: r, namespace: metav1.NamespaceSystem, lease: scheduler}
}

// Leaderships returns all leaderships that the Observer has seen begin, in order.
func (e Election) Leaderships() (all []Leadership) {
	// nodeOf has the node of each host name, which is how a replica's identity begins.
	nodeOf := map[string]string{}
	for _, m := range e.rig.Machines {
		nodeOf[m.Name] = m.Name
	}

	var previous string
	for _, change := range e.rig.Observer.Changes() {
		switch object := change.New.(type) {
		case *v1.Pod:
			nodeOf[object.Name] = object.Spec.NodeName
		case *coordinationv1.Lease:
			if object.Namespace != e.namespace || object.Name != e.lease {
				continue
			}

			holder := ptr.Deref(object.Spec.HolderIdentity, "")
			if holder != "" && holder != previous {
				all = append(all, Leadership{Node: nodeOf[hostOf(holder)], Began: change.At})
			}
			previous = holder
		}
	}
	return all
}

// hostOf returns the host name in a replica's identity. Some programs append a UUID to it.
func hostOf(identity string) string {
	host, _, _ := strings.Cut(identity, "_")
	return host
}

// leaderHost returns the name of the pod or machine that holds the Lease, or "".
func (e Election) leaderHost() string {
	lease, err := e.rig.Observer.factory.Coordination().V1().Leases().Lister().Leases(e.namespace).Get(e.lease)
	if err != nil {
		return ""
	}
	return hostOf(ptr.Deref(lease.Spec.HolderIdentity, ""))
}

// Pods returns the pods of the replicas, with the leader's first. A program of the control plane has none.
func (e Election) Pods() []*v1.Pod {
	all, _ := e.rig.Observer.factory.Core().V1().Pods().Lister().Pods(e.namespace).List(labels.Everything()) // a cache does not fail
	leader := e.leaderHost()

	var pods []*v1.Pod
	for _, pod := range all {
		owner := metav1.GetControllerOf(pod)
		if owner == nil || owner.Kind != "ReplicaSet" || owner.Name != e.deployment+"-"+pod.Labels["pod-template-hash"] {
			continue
		}

		if pod.Name == leader {
			pods = slices.Insert(pods, 0, pod)
		} else {
			pods = append(pods, pod)
		}
	}
	return pods
}

// AwaitStarted waits until the containers of all replicas run.
func (e Election) AwaitStarted(ctx context.Context) error {
	return e.rig.Await(ctx, "the replicas of "+e.Program+" run", func() bool {
		return !slices.ContainsFunc(e.Pods(), func(pod *v1.Pod) bool { return pod.Status.Phase != v1.PodRunning })
	})
}

// LastStart returns a time by which all containers of the replicas had started. It is in the future if one does not run.
func (e Election) LastStart() (last time.Time) {
	for _, pod := range e.Pods() {
		for _, container := range pod.Status.ContainerStatuses {
			started := time.Now()
			if running := container.State.Running; running != nil {
				started = running.StartedAt.Time
			}
			if started.After(last) {
				last = started
			}
		}
	}

	// The status has only whole seconds.
	return last.Add(time.Second)
}

// AwaitPods waits until there are two replicas, both are ready, and one of them leads.
func (e Election) AwaitPods(ctx context.Context) error {
	return e.rig.Await(ctx, "both replicas of "+e.Program+" are ready and one leads", func() bool {
		pods := e.Pods()
		return len(pods) == 2 && podReady(pods[0]) && podReady(pods[1]) && pods[0].Name == e.leaderHost()
	})
}

// release frees the Lease, so that the next leader need not wait for it to expire. Its holder must not run.
func (e Election) release(ctx context.Context) error {
	const patch = `{"spec": {"holderIdentity": ""}}`
	if _, err := e.rig.Client.CoordinationV1().Leases(e.namespace).Patch(ctx, e.lease, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("releasing the Lease of %s: %w", e.Program, err)
	}
	return nil
}

// Heartbeats returns when the Observer saw each renewal of a node's Lease. It needs Config.ControlPlaneOnNodes.
func (r *Rig) Heartbeats(node string) (times []time.Time) {
	for _, change := range r.Observer.Changes() {
		if lease, ok := change.New.(*coordinationv1.Lease); ok && lease.Namespace == v1.NamespaceNodeLease && lease.Name == node {
			times = append(times, change.At)
		}
	}
	return times
}
