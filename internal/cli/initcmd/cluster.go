package initcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/pager"
	"k8s.io/utils/clock"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/internal/election/coverage"
	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
	"github.com/ha-sidecar/ha-sidecar/internal/fence/classfence"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/movecache"
	"github.com/ha-sidecar/ha-sidecar/internal/report/dependency"
	"github.com/ha-sidecar/ha-sidecar/internal/report/survey"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

// cluster is what was read. Lists are sorted, and maps are by NAME or NAMESPACE/NAME.
type cluster struct {
	nodes      []*v1.Node
	pods       []*v1.Pod
	classes    []*storagev1.StorageClass
	leases     []*coordinationv1.Lease
	csiDrivers map[string]*storagev1.CSIDriver
	csiNodes   map[string]*storagev1.CSINode
	volumes    map[string]*v1.PersistentVolume
	namespaces map[string]*v1.Namespace
	reader     move.Reader
	// installed has the Leases that an ha-sidecar seems to use.
	installed []*coordinationv1.Lease
	// forbidden has the resources that the user may not list, and what the plan lacks without each.
	forbidden map[string]string
	// rookVersions has the version of Rook for each driver for which the network fence is proposed.
	rookVersions map[string]rookMinor

	// problems are those that status would report.
	problems []status.Problem
	// attachers are those that are not prepared for the failure of their nodes.
	attachers []status.Attacher
	// keptByBudgets names the pods whose eviction would be denied.
	keptByBudgets []string
}

func readCluster(ctx context.Context, client kubernetes.Interface, clk clock.PassiveClock) (*cluster, error) {
	// The informers never start, since a list needs no right to watch.
	caches := informers.NewSharedInformerFactory(client, 0)
	forbidden, err := fillCaches(ctx, client, caches)
	if err != nil {
		return nil, err
	}
	core, storage, leases := caches.Core().V1(), caches.Storage().V1(), caches.Coordination().V1().Leases()
	c := &cluster{
		nodes: sorted[v1.Node](core.Nodes()), pods: sorted[v1.Pod](core.Pods()), classes: sorted[storagev1.StorageClass](storage.StorageClasses()),
		csiDrivers: byKey[storagev1.CSIDriver](storage.CSIDrivers()), csiNodes: byKey[storagev1.CSINode](storage.CSINodes()),
		volumes:    byKey[v1.PersistentVolume](core.PersistentVolumes()),
		namespaces: byKey[v1.Namespace](core.Namespaces()), leases: sorted[coordinationv1.Lease](leases), forbidden: forbidden,
	}
	objects, err := movecache.Objects(caches)
	if err != nil {
		return nil, err
	}
	c.reader = move.Reader{Objects: objects}.WithNodes(c.nodes)
	for _, lease := range c.leases {
		if coverage.IsCandidate(lease.Name) && lease.Spec.RenewTime != nil && clk.Since(lease.Spec.RenewTime.Time) < coverage.GoneAfter {
			c.installed = append(c.installed, lease)
		}
	}
	c.rookVersions = map[string]rookMinor{}
	for _, driver := range c.networkFenced() {
		c.rookVersions[driver] = c.readRookVersion(ctx, client, driver)
	}
	drivers := volume.ClusterDrivers(nil, c.hasSidecar)
	c.problems, c.keptByBudgets = survey.Preview(caches, drivers, c.coveredPods())
	// Without these, every attacher and webhook would seem to be down.
	if c.knows("nodes", "pods", "leases") {
		found := dependency.New(dependency.Config{
			Client: client, Informers: caches, Elections: leases.Informer().GetStore(), Drivers: drivers, NetworkFenced: c.networkFenced, Clock: clk,
		}).Check(ctx)
		c.problems = append(c.problems, found.Problems...)
		c.attachers = found.Attachers
	}
	return c, ctx.Err()
}

type cached interface {
	Informer() cache.SharedIndexInformer
}

// fillCaches returns cluster.forbidden. Any other error ends the command, since asking again can help.
func fillCaches(ctx context.Context, client kubernetes.Interface, caches informers.SharedInformerFactory) (map[string]string, error) {
	const (
		noPods         = "the pods that cannot move are not listed"
		noDependencies = ", and what a failover depends on is not checked"
	)
	core, storage, forbidden := caches.Core().V1(), caches.Storage().V1(), map[string]string{}
	elections := func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		o.FieldSelector = "metadata.namespace!=" + v1.NamespaceNodeLease
		return client.CoordinationV1().Leases("").List(ctx, o)
	}
	for _, r := range []struct {
		resource string
		list     pager.ListPageFunc
		into     cached
		without  string
	}{
		{"nodes", kube.Pages(client.CoreV1().Nodes().List), core.Nodes(), "the platform is unknown, the power file has no entries" + noDependencies},
		{"storageclasses", kube.Pages(client.StorageV1().StorageClasses().List), storage.StorageClasses(), "no storage fence is proposed"},
		{"csidrivers", kube.Pages(client.StorageV1().CSIDrivers().List), storage.CSIDrivers(), "drivers are judged by their names alone"},
		{"csinodes", kube.Pages(client.StorageV1().CSINodes().List), storage.CSINodes(), "only provider IDs show the platform"},
		{"namespaces", kube.Pages(client.CoreV1().Namespaces().List), core.Namespaces(), "the namespace to install in may exist already"},
		{"pods", kube.Pages(client.CoreV1().Pods("").List), core.Pods(), noPods + noDependencies},
		{"persistentvolumeclaims", kube.Pages(client.CoreV1().PersistentVolumeClaims("").List), core.PersistentVolumeClaims(), noPods},
		{"persistentvolumes", kube.Pages(client.CoreV1().PersistentVolumes().List), core.PersistentVolumes(), noPods},
		{"poddisruptionbudgets", kube.Pages(client.PolicyV1().PodDisruptionBudgets("").List), caches.Policy().V1().PodDisruptionBudgets(), "the pods that a budget keeps are not listed"},
		{"leases", elections, caches.Coordination().V1().Leases(), "an ha-sidecar that runs already is not noticed" + noDependencies},
	} {
		store := r.into.Informer().GetStore()
		err := pager.New(r.list).EachListItemWithAlloc(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
			trimmed, err := kubecache.Trim(obj)
			if err != nil {
				return err
			}
			return store.Add(trimmed)
		})
		if apierrors.IsForbidden(err) {
			forbidden[r.resource] = r.without
		} else if err != nil {
			return nil, fmt.Errorf("listing %s: %w", r.resource, err)
		}
	}
	return forbidden, nil
}

func byKey[T any](from cached) map[string]*T {
	store, objects := from.Informer().GetStore(), map[string]*T{}
	for _, key := range store.ListKeys() {
		obj, _, _ := store.GetByKey(key) // a store does not fail
		objects[key], _ = obj.(*T)
	}
	return objects
}

func sorted[T any](from cached) (list []*T) {
	objects := byKey[T](from)
	for _, key := range slices.Sorted(maps.Keys(objects)) {
		list = append(list, objects[key])
	}
	return list
}

func (c *cluster) knows(resources ...string) bool {
	return !slices.ContainsFunc(resources, func(resource string) bool { return c.forbidden[resource] != "" })
}

func (c *cluster) hasProblem(code string) bool {
	return slices.ContainsFunc(c.problems, func(p status.Problem) bool { return p.Code == code })
}

// findNFSClasses returns the names of the StorageClasses that have nfs: volumes. A provisioner's name does not show that.
func (c *cluster) findNFSClasses() sets.Set[string] {
	classes := sets.New[string]()
	for _, pv := range c.volumes {
		if storage := move.StorageOf(pv); storage.Driver == kube.NFSDriver {
			classes.Insert(storage.Class)
		}
	}
	return classes
}

// covers reports whether a provisioner is a driver with a CSIDriver, as far as that is known.
func (c *cluster) covers(driver string) bool {
	if !c.knows("csidrivers") {
		return !strings.Contains(driver, "/")
	}
	return c.csiDrivers[driver] != nil
}

func (c *cluster) hasSidecar(driver string) bool {
	name := leader.SanitizeName(coverage.LeasePrefix + strings.ToLower(driver))
	return slices.ContainsFunc(c.installed, func(l *coordinationv1.Lease) bool { return l.Name == name && coverage.StatementOf(l).KeepsPods() })
}

// installedIn returns the namespaces in which ha-sidecar cluster seems to run.
func (c *cluster) installedIn() (namespaces []string) {
	for _, lease := range c.installed {
		if lease.Name == coverage.ClusterLease {
			namespaces = append(namespaces, lease.Namespace)
		}
	}
	return namespaces
}

// networkFenced returns the drivers for which the network fence is proposed.
func (c *cluster) networkFenced() []string {
	drivers := sets.New[string]()
	for _, class := range c.classes {
		driver := classfence.DriverOf(class)
		if kind, _ := classfence.Propose(class, c.csiDrivers[driver]); kind.BlocksAddresses() && c.covers(driver) && !c.hasSidecar(driver) {
			drivers.Insert(driver)
		}
	}
	return sets.List(drivers)
}

// claimsOf returns the bound claims of a pod that has a node and has not finished.
func (c *cluster) claimsOf(pod *v1.Pod) (claims []move.Claim) {
	if pod.Spec.NodeName == "" || kube.Finished(pod) {
		return nil
	}
	names := kube.ClaimNames(pod)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if pv := c.reader.VolumeOf(c.reader.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: names[name]})); pv != nil {
			claims = append(claims, move.Claim{Volume: name, PV: pv, Ours: c.isWatched(pv)})
		}
	}
	return claims
}

func (c *cluster) isWatched(pv *v1.PersistentVolume) bool {
	source := kube.CSISource(pv)
	if source == nil {
		return false
	}
	return source.Driver == kube.NFSDriver || c.covers(source.Driver)
}

func (c *cluster) coveredPods() (pods []*v1.Pod) {
	for _, pod := range c.pods {
		if len(c.claimsOf(pod)) > 0 && c.reader.Covers(pod, nil, c.isWatched) {
			pods = append(pods, pod)
		}
	}
	return pods
}
