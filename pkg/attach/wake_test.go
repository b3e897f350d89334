package attach

import (
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"

	"github.com/ha-sidecar/ha-sidecar/internal/kube"
)

// A held Node that went while the watch was broken: its informer has no more than a
// tombstone, and the hold went with it all the same.
func TestHeldNodeGoesUnwatched(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(newFakeDriver("h-a"), objects(rwo("a"), node("n1"))...)
		r.hold("n1", "h-a")
		r.api.PrependWatchReactor("nodes", func(clienttesting.Action) (bool, watch.Interface, error) {
			return true, watch.NewFake(), nil
		})
		r.run(t, func(t *testing.T) {
			r.api.add(va("va", "a", "n1"))
			r.settle(time.Second)
			wantAttached(t, r, "va", false)
			obj, _, err := r.c.nodeInformer.GetStore().GetByKey("n1")
			must(err)
			r.api.remove(nodeResource, "n1")
			must(r.c.nodeInformer.GetStore().Delete(obj))
			kube.OnChange(r.c.onNodeChange).OnDelete(cache.DeletedFinalStateUnknown{Key: "n1", Obj: obj})
			r.settle(time.Second)
			wantAttached(t, r, "va", true)
		})
	})
}

// A second VolumeAttachment of a volume that is there already waits for the hold of
// its node, and is attached when that is lifted.
func TestHoldIsLiftedForTheSecondOne(t *testing.T) {
	bubble(t, func(t *testing.T) {
		twin := rwo("b")
		twin.Spec.CSI.VolumeHandle = "h-a"
		d := newFakeDriver("h-a")
		d.alter("publish", "h-a", "id-n1")
		r := newRig(d, objects(rwo("a"), twin, node("n1"), published("va1", "a", "n1", true))...)
		r.hold("n1", "h-a")
		r.run(t, func(t *testing.T) {
			r.api.add(va("va2", "b", "n1"))
			r.settle(time.Minute)
			wantAttached(t, r, "va2", false)
			r.hold("n1")
			r.settle(time.Second)
			wantAttached(t, r, "va2", true)
		})
	})
}

// Who waits for a volume while a call for another node is in flight goes on once that
// has been refused, again.
func TestRefusedAgain(t *testing.T) {
	for method, calls := range map[string]int{"publish": 2, "unpublish": 1} {
		t.Run(method, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRig(newFakeDriver("h-a"), objects(rwo("a"), node("n1"), node("n2"))...)
				r.driver.setFunc(func(_, _, id string) behaviour {
					if id == "id-n1" {
						return behaviour{err: errRefused, takes: 2 * time.Second}
					}
					return healthy
				})
				r.run(t, func(t *testing.T) {
					r.api.add(va("va1", "a", "n1"))
					r.settle(2500 * time.Millisecond) // refused once
					if method == "unpublish" {
						r.api.remove(vaResource, "va1")
					}
					for r.driver.count(method) < calls {
						r.settle(100 * time.Millisecond)
					}
					r.api.add(va("va2", "a", "n2"))
					r.settle(30 * time.Second)
					wantAttached(t, r, "va2", true)
				})
			})
		})
	}
}
