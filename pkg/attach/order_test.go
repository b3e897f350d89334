package attach

import (
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const orderLimit = time.Minute

// orderFixture has the volume a attached to n1 by va1. n1 and n2 are Ready.
type orderFixture struct {
	*fixture
	table              *order.Table
	woken, interrupted chan struct{}
}

func testOrder(t *testing.T, mode v1.PersistentVolumeAccessMode, body func(*testing.T, orderFixture)) {
	t.Helper()
	r := orderFixture{
		fixture: newFixture(newFakeDriver(), pv("a", mode), node("n1"), node("n2")),
		table:   order.New(map[order.Kind]time.Duration{order.Publish: orderLimit, order.Unpublish: orderLimit}),
		woken:   make(chan struct{}, 100), interrupted: make(chan struct{}, 100),
	}
	r.config = func(cfg *Config) { cfg.Order = r.table }
	r.setReady("n1", v1.ConditionTrue)
	r.setReady("n2", v1.ConditionTrue)
	r.test(t, func(t *testing.T) {
		r.mustAttach(t, "va1", "a", "n1")
		body(t, r)
	})
}

func (r orderFixture) setReady(node string, ready v1.ConditionStatus) {
	fakeapi.Edit(r.api, "", node, func(n *v1.Node) { n.Status.Conditions = []v1.NodeCondition{{Type: v1.NodeReady, Status: ready}} })
}

// begin is a call of another controller on the volume. It returns nil if the call must wait.
func (r orderFixture) begin(kind order.Kind) (end func()) {
	end, _ = r.table.Begin(order.Call{
		Kind: kind, Volumes: []volume.Handle{"h-a"}, Wake: func() { r.woken <- struct{}{} }, Interrupt: func() { r.interrupted <- struct{}{} },
	})
	return end
}

func (r orderFixture) wantUse(t *testing.T, when string, want Use) {
	t.Helper()
	if got := r.c.Use("h-a"); got != want {
		t.Errorf("%s: %+v, want %+v", when, got, want)
	}
}

// failures are the ways in which a failover takes the volume off n1. Each returns without delay.
var failures = map[string]func(*testing.T, orderFixture){
	"fenced": func(t *testing.T, r orderFixture) {
		must(r.c.Fence(t.Context(), r.addFenceRecord("va1")))
		r.deleteVA("va1")
	},
	"with a fence record": func(_ *testing.T, r orderFixture) { r.addFenceRecord("va1") },
	"held":                func(_ *testing.T, r orderFixture) { r.hold("n1", "h-other") },
	"not Ready":           func(_ *testing.T, r orderFixture) { r.setReady("n1", v1.ConditionUnknown) },
	"deleted":             func(_ *testing.T, r orderFixture) { fakeapi.Delete[v1.Node](r.api, "", "n1") },
}

func TestUnpublishWaitsForACopy(t *testing.T) {
	testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
		end := r.begin(order.Copy)
		r.deleteVA("va1")
		r.advance(orderLimit / 2)
		wantPublished(t, r.fixture, "h-a", "id-n1", true)
		end()
		r.advance(0)
		wantGone(t, r.fixture, "va1")
		if len(r.interrupted) > 0 {
			t.Error("the copy was interrupted")
		}
	})
}

func TestUnpublishThatWaitsForACopyHasAnEvent(t *testing.T) {
	testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
		r.begin(order.Copy)
		r.deleteVA("va1")
		r.advance(orderLimit / 2)
		if got := strings.Join(r.drainEvents(), "\n"); strings.Count(got, "WaitingForCalls Volume h-a is busy with a snapshot or clone, so a detach waits") != 1 {
			t.Errorf("want one event that names the snapshot, got %q", got)
		}
	})
}

func TestUnpublishesWaitAtMostTheLimit(t *testing.T) {
	testOrder(t, v1.ReadWriteMany, func(t *testing.T, r orderFixture) {
		r.mustAttach(t, "va2", "a", "n2")
		r.begin(order.Copy)
		r.deleteVA("va1")
		r.deleteVA("va2")
		r.advance(orderLimit)
		wantGone(t, r.fixture, "va1")
		wantGone(t, r.fixture, "va2")
	})
}

func TestCopyWaitsForAnUnpublish(t *testing.T) {
	testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
		r.driver.setFor("unpublish", anyNode, behaviour{takes: 2 * time.Second, err: errRefused})
		r.deleteVA("va1")
		r.advance(time.Second)
		during := r.begin(order.Copy) != nil
		r.advance(time.Second)
		if after := r.begin(order.Copy) != nil; during || len(r.woken) != 1 || !after {
			t.Errorf("a copy begins during the call: %v, is woken %d times, begins after it: %v", during, len(r.woken), after)
		}
	})
}

// An ordinary unpublish is already waiting, and must neither go on waiting nor keep the key's lock.
func TestFailoverNeverWaitsForACopy(t *testing.T) {
	for name, fail := range failures {
		t.Run(name, func(t *testing.T) {
			testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
				r.begin(order.Copy)
				r.deleteVA("va1")
				r.advance(time.Second)
				began := time.Now()
				fail(t, r)
				r.advance(0)
				wantGone(t, r.fixture, "va1")
				if time.Since(began) > 0 || len(r.interrupted) == 0 {
					t.Errorf("it took %v, and interrupted the copy %d times", time.Since(began), len(r.interrupted))
				}
			})
		})
	}
}

func TestFailoverNeverWaitsForAnOfflineExpansion(t *testing.T) {
	for name, fail := range failures {
		t.Run(name, func(t *testing.T) {
			testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
				r.begin(order.AwaitUnpublish)
				fail(t, r)
				r.advance(0)
				r.mustDetach(t, "va1")
				r.wantUse(t, "between the nodes", Use{Moving: true})
				r.mustAttach(t, "va2", "a", "n2")
				r.wantUse(t, "on the new node", Use{Published: true})
				r.mustDetach(t, "va2")
				r.wantUse(t, "after an ordinary detach", Use{})
			})
		})
	}
}

func TestFirstPublishWaitsForAnOfflineExpansion(t *testing.T) {
	for name, wait := range map[string]func(r orderFixture, end func()){
		"until its end":   func(r orderFixture, end func()) { end(); r.advance(0) },
		"until the limit": func(r orderFixture, _ func()) { r.advance(orderLimit) },
	} {
		t.Run(name, func(t *testing.T) {
			testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
				end := r.begin(order.AwaitUnpublish)
				r.attach("va2", "a", "n2")
				r.mustDetach(t, "va1")
				wantAttached(t, r.fixture, "va2", false)
				r.wantUse(t, "while the publish waits", Use{})
				if len(r.woken) != 1 {
					t.Errorf("the expansion was woken %d times", len(r.woken))
				}
				wait(r, end)
				wantAttached(t, r.fixture, "va2", true)
			})
		})
	}
}

func TestPublishedVolumeIsSharedWithoutWaiting(t *testing.T) {
	testOrder(t, v1.ReadWriteMany, func(t *testing.T, r orderFixture) {
		r.begin(order.AwaitUnpublish)
		r.mustAttach(t, "va2", "a", "n2")
	})
}

func TestUseDuringAFence(t *testing.T) {
	testOrder(t, v1.ReadWriteOnce, func(t *testing.T, r orderFixture) {
		r.addFenceRecord("va1")
		r.driver.set(behaviour{err: errRefused})
		if r.fence("va1") == nil {
			t.Error("the fence has not failed")
		}
		r.wantUse(t, "before the acknowledgement", Use{Published: true, Fencing: true, Moving: true})
		r.driver.set(healthy)
		r.mustFence(t, "va1")
		r.advance(2 * moveGrace)
		r.wantUse(t, "after it", Use{Moving: true})
		if end := r.begin(order.Copy); end == nil {
			t.Error("a copy still waits")
		}
		r.mustDetach(t, "va1")
		r.advance(moveGrace - 2*time.Second)
		r.wantUse(t, "without the VolumeAttachment", Use{Moving: true})
		r.advance(2 * time.Second)
		r.wantUse(t, "when no pod has come", Use{})
	})
}

func TestVolumeCountsAsPublishedUntilTheAttachmentsAreRead(t *testing.T) {
	api := fakeapi.New()
	c, err := New(Config{DriverName: testDriver, Driver: newFakeDriver(), Client: api, Informers: fakeapi.NewInformers(api)})
	must(err)
	if use := c.Use("h-a"); !use.Published {
		t.Errorf("%+v", use)
	}
}
