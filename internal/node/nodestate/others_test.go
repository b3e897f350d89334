package nodestate

import (
	"slices"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
)

// pair is watched with the Nodes n1 and n2, and an API server that stays available.
type pair struct {
	watched
	nodes cache.Indexer
}

func newPair(t *testing.T) pair {
	p := pair{newWatched(t), cache.NewIndexer(cache.MetaNamespaceKeyFunc, nil)}
	p.cfg.Nodes = corelisters.NewNodeLister(p.nodes)
	p.setReady("n1", v1.ConditionTrue)
	p.setReady("n2", v1.ConditionTrue)
	p.run(0)
	return p
}

func (p pair) must(err error) {
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p pair) setReady(name string, status v1.ConditionStatus) {
	conditions := []v1.NodeCondition{{Type: v1.NodeReady, Status: status}}
	p.must(p.nodes.Update(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: v1.NodeStatus{Conditions: conditions}}))
}

func (p pair) renew(node string, duration int32) {
	lease := leaseAt(p.clock.Now())
	lease.Name, lease.Spec.LeaseDurationSeconds = node, &duration
	p.must(p.store.Update(lease))
	p.Sync(node, p.clock.Now())
}

// run checks the Leases and the API server each second.
func (p pair) run(d time.Duration) {
	for end := p.clock.Now().Add(d); ; p.clock.Step(time.Second) {
		p.server.record(p.clock.Now(), true)
		p.FindOverdue(p.clock.Now())
		if !p.clock.Now().Before(end) {
			return
		}
	}
}

func TestNodeFailsOnceTheOthersAreAccountedFor(t *testing.T) {
	for name, tc := range map[string]struct {
		// n2 renews its Lease of this duration for the last time so long after n1.
		duration           int32
		renewedAfter, want time.Duration
		ready              v1.ConditionStatus
	}{
		"it has renewed since n1 was late": {40, 12 * time.Second, 22 * time.Second, v1.ConditionTrue},
		"it has stopped too":               {40, 9 * time.Second, 31 * time.Second, v1.ConditionTrue},
		"its Lease lasts longer":           {120, 9 * time.Second, 75 * time.Second, v1.ConditionTrue},
		"its Lease lasts far longer":       {3600, 9 * time.Second, 82 * time.Second, v1.ConditionTrue},
		"Kubernetes has given it up":       {3600, 9 * time.Second, 22 * time.Second, v1.ConditionUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t)
			p.renew("n1", 40)
			p.run(tc.renewedAfter)
			p.renew("n2", tc.duration)
			p.setReady("n2", tc.ready)
			p.run(22*time.Second - tc.renewedAfter)
			for p.awaitsOthers("n1", p.clock.Now()) {
				p.run(time.Second)
			}
			if got := p.clock.Since(t0); got != tc.want {
				t.Errorf("n1 may fail after %v, want %v", got, tc.want)
			}
		})
	}
}

func TestDeletedLeaseAgesForAsLongAsItsNodeExists(t *testing.T) {
	p := newPair(t)
	p.renew("n1", 40)
	p.must(p.store.Delete(leaseAt(t0)))
	p.Sync("n1", t0)
	if p.run(22 * time.Second); !slices.Equal(p.Overdue(), []string{"n1"}) {
		t.Errorf("with a Node, overdue are %v", p.Overdue())
	}
	p.must(p.nodes.Delete(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}))
	if p.run(time.Second); len(p.Overdue()) > 0 {
		t.Errorf("without a Node, overdue are %v", p.Overdue())
	}
}

func TestNodeThatIsRemovedInGoodHealthIsNeverOverdue(t *testing.T) {
	p := newPair(t)
	p.renew("n1", 40)
	p.renew("n2", 3600) // so that the others are never known
	p.must(p.store.Delete(leaseAt(t0)))
	p.must(p.nodes.Delete(&v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}))
	p.Sync("n1", t0)
	if p.run(time.Minute); len(p.Overdue()) > 0 {
		t.Errorf("overdue are %v", p.Overdue())
	}
}
