package coverage

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/ha-sidecar/ha-sidecar/internal/base/kube"
	"github.com/ha-sidecar/ha-sidecar/internal/base/kubecache"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
)

const (
	// ClusterLease is the only lease of ha-sidecar cluster.
	ClusterLease = LeasePrefix + volume.ClusterName
	// AttacherLeasePrefix starts the name of each csi-attacher's Lease.
	AttacherLeasePrefix = "external-attacher-leader-"
	// GoneAfter is how long after the last renewal of its lease an ha-sidecar counts as uninstalled. It outlasts a
	// change of leader, and a clock that is somewhat wrong.
	GoneAfter = 5 * time.Minute
	// trustInterval is how often the roles are read while other namespaces have leases.
	trustInterval = time.Minute
	// readTimeout bounds one reading of the roles.
	readTimeout = 10 * time.Second
)

// Leases finds the other ha-sidecars of the cluster by their leases, which all versions have.
type Leases struct {
	client   kubernetes.Interface
	informer cache.SharedIndexInformer
	byName   kube.Index[coordinationv1.Lease]
	trust    atomic.Pointer[trust]
	// checked is closed once the Controller has read the roles for the first time.
	checked chan struct{}
}

// trust is the result of one reading of the roles. With the zero value every lease counts.
type trust struct {
	namespaces TrustedNamespaces
	// own is the namespace of this process, and others are those that had leases at readAt.
	own    string
	others sets.Set[string]
	readAt time.Time
}

func (t *trust) has(namespace string) bool { return namespace == t.own || t.namespaces.Has(namespace) }

func (t *trust) ignores(lease *coordinationv1.Lease) bool { return !t.has(lease.Namespace) }

// isCurrent reports whether the roles need no new reading for the namespaces that have leases now.
func (t *trust) isCurrent(others sets.Set[string]) bool {
	if t.readAt.IsZero() || !t.others.IsSuperset(others) {
		return false
	}
	return others.Len() == 0 || time.Since(t.readAt) < trustInterval
}

// NewLeases creates an informer, which the caller runs.
func NewLeases(client kubernetes.Interface) (l *Leases, err error) {
	l = &Leases{client: client, checked: make(chan struct{})}
	l.trust.Store(&trust{})
	if l.informer, err = kubecache.NewElectionInformer(client); err != nil {
		return nil, err
	}
	if err := l.informer.SetTransform(limitRenewTime); err != nil {
		return nil, fmt.Errorf("setting the transform of the election informer: %w", err)
	}
	l.byName, err = kube.NewIndex(l.informer, "name", func(lease *coordinationv1.Lease) []string { return []string{lease.Name} })
	return l, err
}

// AwaitFirstCheck returns once the Controller has sorted out the Leases that any tenant could have written, or ctx ends.
func (l *Leases) AwaitFirstCheck(ctx context.Context) {
	select {
	case <-l.checked:
	case <-ctx.Done():
	}
}

// Informer watches the Leases of all namespaces.
func (l *Leases) Informer() cache.SharedIndexInformer { return l.informer }

// limitRenewTime dates a renewal no later than its arrival, so that a time in the future expires like any other.
func limitRenewTime(obj any) (any, error) {
	now := metav1.NowMicro()
	if lease, ok := obj.(*coordinationv1.Lease); ok && now.Before(lease.Spec.RenewTime) {
		lease.Spec.RenewTime = &now
	}
	return kubecache.Trim(obj)
}

func isGone(lease *coordinationv1.Lease) bool {
	return lease.Spec.RenewTime == nil || time.Since(lease.Spec.RenewTime.Time) > GoneAfter
}

// candidates returns the leases in use that are named like an ha-sidecar's, whether they count or not.
func (l *Leases) candidates() []*coordinationv1.Lease { return l.inUse(IsCandidate) }

// IsOfAttacher reports whether a Lease is named like a csi-attacher's.
func IsOfAttacher(name string) bool { return strings.HasPrefix(name, AttacherLeasePrefix) }

// HasStorageRights reports whether the Leases of a namespace count. Until the roles have been read, all do.
func (l *Leases) HasStorageRights(namespace string) bool { return l.trust.Load().has(namespace) }

func (l *Leases) inUse(selects func(name string) bool) (leases []*coordinationv1.Lease) {
	for _, name := range l.informer.GetIndexer().ListIndexFuncValues("name") {
		if selects(name) {
			leases = append(leases, l.byName(name)...)
		}
	}
	return slices.DeleteFunc(leases, isGone)
}

// updateTrust reads the roles if that is due. Without the right to read them, every lease counts.
func (l *Leases) updateTrust(ctx context.Context, own string) {
	others := sets.New[string]()
	for _, lease := range l.candidates() {
		others.Insert(lease.Namespace)
	}
	// An attacher that counts already is no reason to read the roles again, since nearly every cluster has one.
	attachers := sets.New[string]()
	for _, lease := range l.inUse(IsOfAttacher) {
		attachers.Insert(lease.Namespace)
		if !l.HasStorageRights(lease.Namespace) {
			others.Insert(lease.Namespace)
		}
	}
	others.Delete(own)
	if l.trust.Load().isCurrent(others) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	namespaces, err := ReadTrusted(ctx, l.client.RbacV1(), l.client.CoreV1(), others.Union(attachers).UnsortedList())
	if err != nil {
		klog.FromContext(ctx).Error(err, "Failed to check which Leases belong to an ha-sidecar")
	}
	if err == nil || apierrors.IsForbidden(err) {
		l.trust.Store(&trust{namespaces: namespaces, own: own, others: others, readAt: time.Now()})
	}
}

// Problems reports the leases that are ignored. One that is newer than the last reading may yet count.
func (l *Leases) Problems() []status.Problem {
	t := l.trust.Load()
	var ignored []string
	for _, lease := range l.candidates() {
		if t.ignores(lease) && t.others.Has(lease.Namespace) {
			ignored = append(ignored, lease.Namespace+"/"+lease.Name)
		}
	}
	if len(ignored) == 0 {
		return nil
	}
	return []status.Problem{Problem(ignored)}
}

// renewed returns the leases of that name that an ha-sidecar uses, in any namespace.
func (l *Leases) renewed(name string) []*coordinationv1.Lease {
	t := l.trust.Load()
	return slices.DeleteFunc(l.byName(name), func(lease *coordinationv1.Lease) bool { return isGone(lease) || t.ignores(lease) })
}

// checkOnlyCluster fails if another namespace has an ha-sidecar cluster with an older lease. The two would
// switch one machine off and on against each other.
func (l *Leases) checkOnlyCluster(namespace string) error {
	leases := l.renewed(ClusterLease)
	slices.SortFunc(leases, func(a, b *coordinationv1.Lease) int {
		if order := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); order != 0 {
			return order
		}
		return strings.Compare(a.Namespace, b.Namespace)
	})
	if len(leases) > 0 && leases[0].Namespace != namespace {
		return fmt.Errorf("ha-sidecar cluster already runs in namespace %s, and a cluster can have only one: uninstall one of them; if that one is gone, delete its Lease %s", leases[0].Namespace, ClusterLease)
	}
	return nil
}
