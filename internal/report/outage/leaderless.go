package outage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/pager"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/localdisks"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/internal/plan"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// Read returns the stateful pods that are down in a namespace, or in all, by the API objects alone. It needs no
// leader, and only the right to list. It finds no lost path under a running pod.
func Read(ctx context.Context, client kubernetes.Interface, namespace string, clk clock.PassiveClock) ([]status.Outage, error) {
	caches := kubecache.NewInformers(client) // they are filled here, and never run
	statefulSets := caches.Apps().V1().StatefulSets().Informer()
	leases := caches.Coordination().V1().Leases().Informer()
	idle := noLeader{nodestate.NewLeaseCache(leases.GetIndexer())}
	t, err := New(Config{
		Drivers: volume.ClusterDrivers(nil, nil), Health: idle, Leases: idle, Failover: idle,
		Operations: func() []move.Progress { return nil }, FenceWaits: func() []status.Wait { return nil },
		StopErasesDisks: localdisks.ErasedByPlatform,
		Client:          client, Informers: caches, Clock: clk,
	})
	if err != nil {
		return nil, err
	}

	// The pods of all namespaces decide whether it is safe to switch a machine off.
	core := caches.Core().V1()
	storage := caches.Storage().V1()
	if err := errors.Join(
		fill(ctx, "Nodes", core.Nodes().Informer(), client.CoreV1().Nodes().List),
		fill(ctx, "the Leases of the nodes", leases, client.CoordinationV1().Leases(v1.NamespaceNodeLease).List),
		fill(ctx, "namespaces", core.Namespaces().Informer(), client.CoreV1().Namespaces().List),
		fill(ctx, "pods", core.Pods().Informer(), client.CoreV1().Pods(metav1.NamespaceAll).List),
		fill(ctx, "StatefulSets", statefulSets, client.AppsV1().StatefulSets(metav1.NamespaceAll).List),
		fill(ctx, "claims", core.PersistentVolumeClaims().Informer(), client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List),
		fill(ctx, "PersistentVolumes", core.PersistentVolumes().Informer(), client.CoreV1().PersistentVolumes().List),
		fill(ctx, "CSIDrivers", storage.CSIDrivers().Informer(), client.StorageV1().CSIDrivers().List),
		fill(ctx, "CSINodes", storage.CSINodes().Informer(), client.StorageV1().CSINodes().List),
		fill(ctx, "VolumeAttachments", storage.VolumeAttachments().Informer(), client.StorageV1().VolumeAttachments().List),
	); err != nil {
		return nil, err
	}

	t.undetected = move.NoAnswer
	outages := t.Now().Outages
	if namespace != metav1.NamespaceAll {
		outages = slices.DeleteFunc(outages, func(o status.Outage) bool { return o.Namespace != namespace })
	}

	// Without a leader, nothing is known to move a pod, so no next step is promised.
	for i := range outages {
		outages[i].Next = ""
		outages[i].NextBy = time.Time{}
	}
	return outages, nil
}

// fill lists one kind of object into the store of an informer that does not run.
func fill[L runtime.Object](ctx context.Context, what string, informer cache.SharedIndexInformer, list func(context.Context, metav1.ListOptions) (L, error)) error {
	err := pager.New(kube.Pages(list)).EachListItemWithAlloc(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
		trimmed, err := kubecache.Trim(obj)
		if err != nil {
			return err
		}
		return informer.GetStore().Add(trimmed)
	})
	if err != nil {
		return fmt.Errorf("listing %s: %w", what, err)
	}
	return nil
}

// noLeader implements Health, Leases and Failover. A node fails only by its Ready condition, since this machine's clock may be wrong.
type noLeader struct{ nodestate.LeaseCache }

func (n noLeader) LastHeartbeat(node string) (time.Time, bool) { return n.RenewTime(node), false }
func (noLeader) Verdicts() []volume.Verdict                    { return nil }
func (noLeader) Evidence() volume.NodeEvidence                 { return volume.NodeEvidence{} }
func (noLeader) Undecided() []string                           { return nil }
func (noLeader) NotRenewing() []string                         { return nil }
func (noLeader) PodsUsing(volume.Handle) []*v1.Pod             { return nil }
func (noLeader) Plan() plan.Plan                               { return plan.Plan{} }
