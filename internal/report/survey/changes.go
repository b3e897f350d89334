package survey

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/node/nodestate"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// A survey of a large cluster is rare. In between, the nodes whose objects have changed get a new forecast.
const (
	// minUpdateInterval is the shortest pause between two updates.
	minUpdateInterval = 15 * time.Second
	// updateRestFactor is the ratio of the pause to the duration of the update before it.
	updateRestFactor = 20
	// nodesPerUpdate keeps a change that concerns all nodes from delaying later ones.
	nodesPerUpdate = 100
)

// changes has the nodes whose forecasts are outdated.
type changes struct {
	mu     sync.Mutex
	byNode map[string]change
	// count is the number of changes so far.
	count int
	// budgets are the PodDisruptionBudgets that have changed, by namespace and selector. Their nodes are not in byNode yet.
	budgets map[string]*policyv1.PodDisruptionBudget
}

// change decides how soon a node with an outdated forecast gets a new one.
type change struct {
	// number is the sequence number of the node's first change since its last forecast.
	number int
	// breadth is the number of nodes that the narrowest of its changes has concerned.
	breadth int
}

// add records one change that outdates the forecasts of these nodes.
func (c *changes) add(nodes ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.byNode == nil {
		c.byNode = map[string]change{}
	}

	c.count++
	for _, node := range nodes {
		first := cmp.Or(c.byNode[node], change{c.count, len(nodes)})
		c.byNode[node] = change{first.number, min(first.breadth, len(nodes))}
	}
	delete(c.byNode, "") // a pod without a node adds this name
}

// pop removes up to limit nodes, and returns them sorted by name. Half are those whose changes concern the fewest nodes,
// so that a change of the whole cluster delays no other. The rest have waited longest, so that none waits for ever.
func (c *changes) pop(limit int) []string {
	c.mu.Lock()
	defer c.mu.Unlock()

	nodes := slices.SortedFunc(maps.Keys(c.byNode), func(a, b string) int {
		return cmp.Or(c.byNode[a].breadth-c.byNode[b].breadth, cmp.Compare(a, b))
	})
	slices.SortStableFunc(nodes[min(len(nodes), limit/2):], func(a, b string) int { return c.byNode[a].number - c.byNode[b].number })
	nodes = nodes[:min(len(nodes), limit)]

	for _, node := range nodes {
		delete(c.byNode, node)
	}
	slices.Sort(nodes)
	return nodes
}

func (c *changes) addBudget(b *policyv1.PodDisruptionBudget) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.budgets == nil {
		c.budgets = map[string]*policyv1.PodDisruptionBudget{}
	}
	c.budgets[b.Namespace+"/"+b.Spec.Selector.String()] = b
}

func (c *changes) popBudgets() []*policyv1.PodDisruptionBudget {
	c.mu.Lock()
	defer c.mu.Unlock()
	budgets := slices.Collect(maps.Values(c.budgets))
	clear(c.budgets)
	return budgets
}

func (c *changes) len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byNode)
}

func (c *changes) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.byNode)
	clear(c.budgets)
}

// noteBudgets outdates the nodes of the pods that the changed budgets select. The cache cannot find pods by their
// labels, so the budgets of a namespace share one pass over its pods.
func (s *Surveyor) noteBudgets() {
	index := indexBudgets(s.changes.popBudgets())
	namespaces := sets.New[string]()
	for key := range index {
		namespaces.Insert(key.namespace)
	}

	for namespace := range namespaces {
		nodes := sets.New[string]()
		for _, pod := range s.podsIn(namespace) {
			if len(index.budgetsOf(pod)) > 0 {
				nodes.Insert(nodesOf(pod)...)
			}
		}
		s.changes.add(nodes.UnsortedList()...)
	}
}

func (s *Surveyor) podsIn(namespace string) []*v1.Pod {
	pods, _ := s.cfg.Informers.Core().V1().Pods().Lister().Pods(namespace).List(labels.Everything()) // listers do not fail
	return pods
}

// noteBreaker outdates all forecasts if the circuit breaker has changed, which no object shows.
func (s *Surveyor) noteBreaker() {
	state := cmp.Or(s.cfg.Failover.Plan().Breaker.State, status.BreakerClosed) // it has no state before the first plan
	if state != s.breaker {
		s.breaker = state
		s.changes.add(s.nodes.ListKeys()...)
	}
}

// needsSurvey reports whether so many nodes have changed that a survey is quicker than updates. It limits how often
// that is so, or changes that keep coming would keep the leader busy with surveys.
func (s *Surveyor) needsSurvey() bool {
	mostChanged := s.changes.len() > max(nodesPerUpdate, len(s.nodes.ListKeys())/2)
	return mostChanged && s.cfg.Clock.Since(s.broughtForward) > updateRestFactor*s.last.Load().took
}

// update replaces the forecasts of the nodes that have changed, and reports whether there were any.
func (s *Surveyor) update(ctx context.Context) (updated bool) {
	s.surveying.Lock()
	defer s.surveying.Unlock()

	nodes := s.changes.pop(nodesPerUpdate)
	if len(nodes) == 0 {
		return false
	}

	fresh, err := s.forecast(ctx, nodes)
	if err != nil {
		s.changes.add(nodes...)
		return false
	}

	// Reports read the last survey without a lock, so the update goes into a copy.
	next := *s.last.Load()
	next.pods = slices.DeleteFunc(slices.Clone(next.pods), func(p status.Pod) bool {
		_, outdated := slices.BinarySearch(nodes, p.Node)
		return outdated
	})
	next.pods = append(next.pods, fresh...)
	slices.SortStableFunc(next.pods, func(a, b status.Pod) int { return cmp.Compare(a.Node, b.Node) })

	next.protection = s.count(next.pods)
	s.last.Store(&next)
	return true
}

// watchChanges notes the nodes that each change of an object concerns. A handler must not read all pods to find a
// few, because a new leader gets an event for each StatefulSet and each budget of the cluster.
func (s *Surveyor) watchChanges() error {
	core := s.cfg.Informers.Core().V1()
	storage := s.cfg.Informers.Storage().V1()
	pods := core.Pods().Informer()
	podsOfClaim, err := kube.PodsByClaim(pods)
	if err != nil {
		return err
	}

	podsOfSet, err := kube.NewCompactIndex(pods, "survey/statefulset", statefulSetKeys)
	if err != nil {
		return err
	}

	ofClaim := func(key string) []string { return nodesOf(podsOfClaim(key)...) }
	ofSet := func(set *appsv1.StatefulSet) []string { return nodesOf(podsOfSet(set.Namespace + "/" + set.Name)...) }
	ofNamespace := func(ns *v1.Namespace) []string { return nodesOf(s.podsIn(ns.Name)...) }
	ofBudget := func(b *policyv1.PodDisruptionBudget) []string {
		s.changes.addBudget(b)
		return nil // noteBudgets finds them before the next update
	}

	return errors.Join(
		watch(s, pods, anyChange, func(pod *v1.Pod) []string { return nodesOf(pod) }),
		watch(s, core.Nodes().Informer(), nodeChanged, func(node *v1.Node) []string { return []string{node.Name} }),
		watch(s, storage.CSINodes().Informer(), driversChanged, func(node *storagev1.CSINode) []string { return []string{node.Name} }),
		watch(s, storage.VolumeAttachments().Informer(), anyChange, func(va *storagev1.VolumeAttachment) []string { return []string{va.Spec.NodeName} }),
		watch(s, core.PersistentVolumeClaims().Informer(), anyChange, func(c *v1.PersistentVolumeClaim) []string { return ofClaim(c.Namespace + "/" + c.Name) }),
		watch(s, core.PersistentVolumes().Informer(), anyChange, func(pv *v1.PersistentVolume) []string { return ofClaim(claimOf(pv)) }),
		watch(s, core.Namespaces().Informer(), metadataChanged, ofNamespace),
		watch(s, s.cfg.Informers.Apps().V1().StatefulSets().Informer(), metadataChanged, ofSet),
		watch(s, s.cfg.Informers.Policy().V1().PodDisruptionBudgets().Informer(), anyChange, ofBudget),
		watch(s, storage.StorageClasses().Informer(), anyChange, func(*storagev1.StorageClass) []string { return s.nodes.ListKeys() }),
		watch(s, storage.CSIDrivers().Informer(), anyChange, func(*storagev1.CSIDriver) []string { return s.nodes.ListKeys() }),
	)
}

// statefulSetKeys returns the "namespace/name" of the pod's StatefulSet, if it has one.
func statefulSetKeys(pod *v1.Pod) []string {
	if set := move.StatefulSetOf(pod); set.Name != "" {
		return []string{set.String()}
	}
	return nil
}

// watch outdates the forecasts of the nodes that an object concerns, whenever it changes in a way that matters. It does
// nothing on a standby, or between the frequent surveys of a small cluster.
func watch[T any](s *Surveyor, informer cache.SharedIndexInformer, matters func(before, after *T) bool, concerns func(*T) []string) error {
	_, err := informer.AddEventHandler(kube.OnChange(func(before, after *T) {
		if !s.tracksChanges.Load() {
			return
		}

		if before == nil || after == nil || matters(before, after) {
			nodes := sets.New(concerns(cmp.Or(after, before))...).Insert(concerns(cmp.Or(before, after))...)
			s.changes.add(nodes.UnsortedList()...)
		}
	}))
	return err
}

// anyChange is false for a resync, which passes one object twice.
func anyChange[T any](before, after *T) bool { return before != after }

func metadataChanged[T metav1.Object](before, after T) bool {
	return !maps.Equal(before.GetLabels(), after.GetLabels()) || !maps.Equal(before.GetAnnotations(), after.GetAnnotations())
}

// nodeChanged ignores the kubelet's periodic report.
func nodeChanged(before, after *v1.Node) bool {
	return metadataChanged(before, after) || !reflect.DeepEqual(before.Spec, after.Spec) || nodestate.Reported(before) != nodestate.Reported(after)
}

// driversChanged ignores a node monitor's periodic report, but not its first.
func driversChanged(before, after *storagev1.CSINode) bool {
	return len(before.Annotations) != len(after.Annotations) || !reflect.DeepEqual(before.Spec, after.Spec)
}

// nodesOf returns the nodes of the pods that have claims, or can keep such a pod from moving.
func nodesOf(pods ...*v1.Pod) (nodes []string) {
	for _, pod := range pods {
		if len(kube.ClaimNames(pod)) > 0 || move.IsOwnedBy(pod, "Pod") || move.CheckOwnScope(pod).Reason != "" {
			nodes = append(nodes, pod.Spec.NodeName)
		}
	}
	return nodes
}
