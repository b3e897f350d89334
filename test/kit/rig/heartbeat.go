package rig

import (
	"context"
	"fmt"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
)

// LeasePeriod is how often a kubelet renews its Lease.
const LeasePeriod = 10 * time.Second

// Pause is part of an experiment: it decides the moment or the length of a fault.
func Pause(ctx context.Context, duration time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
}

// AwaitHeartbeat returns when the node next writes its Lease. A kubelet may create that one interval after its Node.
func (r *Rig) AwaitHeartbeat(ctx context.Context, node string) error {
	return r.awaitRenewal(ctx, v1.NamespaceNodeLease, node)
}

// AwaitLeaderRenewal returns when a replica of ha-sidecar next writes the Lease of its election.
func (r *Rig) AwaitLeaderRenewal(ctx context.Context) error {
	return r.awaitRenewal(ctx, SidecarNamespace, r.leaderLease())
}

// leaderLease returns the name of the Lease that the replicas compete for.
func (r *Rig) leaderLease() string {
	if r.cfg.ClusterMode {
		return "ha-sidecar-cluster"
	}
	return "ha-sidecar-" + strings.ReplaceAll(Driver, ".", "-")
}

// awaitRenewal returns when the Lease is next created or changed.
func (r *Rig) awaitRenewal(ctx context.Context, namespace, name string) error {
	leases := r.Client.CoordinationV1().Leases(namespace)
	list, err := leases.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("reading the Lease of %s: %w", name, err)
	}
	renewals, err := leases.Watch(ctx, metav1.SingleObject(metav1.ObjectMeta{Name: name, ResourceVersion: list.ResourceVersion}))
	if err != nil {
		return fmt.Errorf("watching the Lease of %s: %w", name, err)
	}
	defer renewals.Stop()
	if event := <-renewals.ResultChan(); event.Type != watch.Added && event.Type != watch.Modified {
		return fmt.Errorf("%s does not renew its Lease: %v", name, event.Object)
	}
	return nil
}

// AwaitBack waits until a node is Ready, and has no taint and no record of a fence or a hold.
func (r *Rig) AwaitBack(ctx context.Context, name string) error {
	var node *v1.Node
	if err := r.Await(ctx, name+" is back", func() bool {
		node = r.Node(name)
		return nodestate.Reported(node).Ready() && len(node.Spec.Taints) == 0 && !HasRecord(node)
	}); err != nil {
		return fmt.Errorf("%w; it has the taints %v and the annotations %v", err, node.Spec.Taints, node.Annotations)
	}
	return nil
}

// HasRecord reports whether a node has an annotation of ha-sidecar that a healthy node lacks.
func HasRecord(node *v1.Node) bool {
	for key := range node.Annotations {
		if strings.Contains(key, "ha-sidecar.io/") && key != readOnAnnotation {
			return true
		}
	}
	return false
}
