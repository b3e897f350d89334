package dependency

import (
	"cmp"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/ha-sidecar/ha-sidecar/internal/election/leader"
)

const (
	attacherLeasePrefix = "external-attacher-leader-"
	// defaultLeaseSeconds is that of external-attacher.
	defaultLeaseSeconds = 15
)

func attacherLeaseName(driver string) string {
	return leader.SanitizeName(attacherLeasePrefix + strings.ToLower(driver))
}

// terms remembers who has held one attacher's Lease, which keeps no former holder. A standby of ours watches too.
type terms struct {
	// since is when the first term began of those that are all known. It is nil while the holder is unknown.
	since *metav1.MicroTime
	// expires is when the last term of an attacher that compares lists runs out, by its node and that node's clock.
	expires map[string]time.Time
}

func (t *Thaw) onLease(_, lease *coordinationv1.Lease) {
	if lease == nil || lease.Spec.RenewTime == nil || !strings.HasPrefix(lease.Name, attacherLeasePrefix) {
		return
	}
	holders := t.holdersOf(lease)
	t.mu.Lock()
	defer t.mu.Unlock()
	known := t.terms[lease.Name]
	next := terms{expires: map[string]time.Time{}}
	for node, at := range known.expires {
		if _, err := t.checker.nodes.Get(node); err == nil {
			next.expires[node] = at
		}
	}
	if len(holders) > 0 {
		next.since = cmp.Or(known.since, lease.Spec.AcquireTime)
	}
	for _, pod := range filter(holders, comparesLists) {
		next.expires[pod.Spec.NodeName] = lease.Spec.RenewTime.Add(time.Duration(ptr.Deref(lease.Spec.LeaseDurationSeconds, defaultLeaseSeconds)) * time.Second)
	}
	t.terms[lease.Name] = next
}

// termsOf returns a value that is never changed.
func (t *Thaw) termsOf(driver string) terms {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.terms[attacherLeaseName(driver)]
}

// holdersOf is empty if the holder's host name is neither its pod's name nor its Node's.
func (t *Thaw) holdersOf(lease *coordinationv1.Lease) []*v1.Pod {
	return filter(t.attachers(""), func(pod *v1.Pod) bool { return holds(pod, lease) })
}
