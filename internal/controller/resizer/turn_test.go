package resizer

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/internal/base/events"
	"github.com/ha-sidecar/ha-sidecar/internal/csi/order"
	"github.com/ha-sidecar/ha-sidecar/pkg/volume"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

// startOffline starts with a published volume, which the driver refuses once.
func (f *fixture) startOffline() {
	f.t.Helper()
	f.published.Store(true)
	f.driver.set(behaviour{err: answer(codes.FailedPrecondition)})
	f.start()
	if calls := f.driver.takeCalls(); len(calls) != 1 {
		f.t.Errorf("calls %q, want one", calls)
	}
	f.driver.set(behaviour{})
}

// unpublish is the attacher.
func (f *fixture) unpublish() {
	end := f.begin(order.Unpublish)
	f.published.Store(false)
	end()
}

// mayPublish reports whether a first publish would begin now.
func (f *fixture) mayPublish() bool {
	end := f.begin(order.Publish)
	if end != nil {
		end()
	}
	return end != nil
}

func TestOnlineExpansionIgnoresUse(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.published.Store(true)
		f.driver.set(behaviour{takes: time.Second})
		f.start()
		f.wantCalls("expand 2")
		if !f.mayPublish() {
			f.t.Error("a publish waits for an online expansion")
		}
	})
}

func TestOfflineExpansionWaitsForTheUnpublish(t *testing.T) {
	test(t, requested(5), func(f *fixture) {
		f.startOffline()
		f.wantEvents("FailedPrecondition", "Warning VolumeResizeFailed...only offline")
		writes := f.writes()
		f.advance(events.RepeatAfter + time.Minute)
		f.request(2)
		f.wantEvents("only offline")
		f.wantCalls()
		if f.writes() != writes {
			f.t.Errorf("%d writes while waiting", f.writes()-writes)
		}
		f.unpublish()
		f.advance(instant)
		f.wantState(expanded(2))
	})
}

func TestDriverIsAskedToExpandAVolumeInUse(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.published.Store(true)
		f.start()
		f.wantState(expanded(2))
	})
}

func TestRefusalOfAnUnusedVolumeBacksOff(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.driver.set(behaviour{err: answer(codes.FailedPrecondition)})
		f.start()
		f.wantCalls("expand 2")
		if !f.mayPublish() {
			f.t.Error("a publish waits for an expansion that has failed")
		}
		f.advance(2 * time.Second)
		f.wantCalls("expand 2")
	})
}

func TestIgnoredUseLeavesTheRefusalToTheDriver(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.cfg.IgnoreUse = true
		f.startOffline()
		f.advance(2 * time.Second)
		f.wantCalls("expand 2")
	})
}

func TestPublishWaitsForAnOfflineExpansion(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.startOffline()
		f.driver.set(behaviour{takes: time.Second})
		f.advance(time.Minute)
		f.unpublish()
		before := f.mayPublish()
		f.advance(instant)
		during := f.mayPublish()
		f.advance(time.Second)
		if after := f.mayPublish(); before || during || !after {
			f.t.Errorf("a publish may begin before the call: %v, during it: %v, after it: %v", before, during, after)
		}
	})
}

func TestEndOfTheWaitFreesThePublish(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"the claim is deleted": func(f *fixture) { fakeapi.Delete[v1.PersistentVolumeClaim](f.api, "ns", "data") },
		"the resizer stops":    func(f *fixture) { f.stop() },
		"a move begins":        func(f *fixture) { f.moving.Store(true); f.advance(recheck) },
	} {
		subtest(t, name, requested(2), func(f *fixture) {
			f.startOffline()
			f.advance(time.Minute)
			end(f)
			f.advance(instant)
			if !f.mayPublish() {
				f.t.Error("a publish still waits")
			}
		})
	}
}

func TestSlowUnpublishCausesNoHotLoop(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		var checks atomic.Int32
		f.cfg.Moving = func(volume.Handle) bool { return checks.Add(1) > 100 } // which would end the loop
		f.startOffline()
		end := f.begin(order.Unpublish)
		f.advance(3 * recheck)
		if n := checks.Load(); n > 10 {
			f.t.Errorf("%d reconciles", n)
		}
		f.published.Store(false)
		end()
		f.advance(instant)
		f.wantState(expanded(2))
	})
}

// The next pod has the volume already, and would otherwise have to stop again.
func TestGrownVolumeNeedsNoSecondUnpublish(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		f.startOffline()
		f.failPatch(volumes, 1, false)
		f.unpublish()
		f.advance(instant)
		f.published.Store(true)
		f.advance(retryMax)
		f.wantState(expanded(2))
	})
}

func TestPodsShowUseWithoutTheAttacher(t *testing.T) {
	byName := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	finish := func(f *fixture) {
		fakeapi.Edit(f.api, "ns", "app", func(p *v1.Pod) { p.Status.Phase = v1.PodSucceeded })
	}
	remove := func(f *fixture) { fakeapi.Delete[v1.Pod](f.api, "ns", "app") }
	for name, c := range map[string]struct {
		node  string
		phase v1.PodPhase
		// end is nil if the pod does not count.
		end func(*fixture)
	}{
		"running, then finished": {"n1", v1.PodRunning, finish},
		"starting, then deleted": {"n1", v1.PodPending, remove},
		"not scheduled":          {"", v1.PodPending, nil},
		"succeeded":              {"n1", v1.PodSucceeded, nil},
		"failed":                 {"n1", v1.PodFailed, nil},
	} {
		subtest(t, name, requested(2), func(f *fixture) {
			f.cfg.Published, f.cfg.Moving, f.cfg.Order = nil, nil, nil
			f.api.Add(pod(c.node, c.phase, byName))
			f.startOffline()
			f.advance(retryMax)
			if c.end != nil {
				f.wantCalls()
				c.end(f)
				f.advance(recheck)
			}
			f.wantState(expanded(2))
		})
	}
}

func pod(node string, phase v1.PodPhase, source v1.VolumeSource) *v1.Pod {
	return &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "app"}, Status: v1.PodStatus{Phase: phase},
		Spec: v1.PodSpec{NodeName: node, Volumes: []v1.Volume{{Name: "scratch", VolumeSource: source}}},
	}
}

func TestEphemeralVolumeIsInUse(t *testing.T) {
	test(t, requested(2), func(f *fixture) {
		claim := f.claim()
		fakeapi.Delete[v1.PersistentVolumeClaim](f.api, "ns", "data")
		claim.Name, f.cfg.Published = "app-scratch", nil
		f.api.Add(claim, pod("n1", v1.PodRunning, v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}))
		f.startOffline()
		f.wantEvents("FailedPrecondition", "only offline")
	})
}

func TestPodsAreWatchedOnlyIfNeeded(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"the attacher knows": func(*Config) {},
		"use is ignored":     func(c *Config) { c.Published, c.IgnoreUse = nil, true },
	} {
		subtest(t, name, requested(2), func(f *fixture) {
			change(&f.cfg)
			f.conn.Intercept = func(r fakeapi.Request, serve func() error) error {
				if r.Resource == "pods" {
					f.t.Errorf("%s of pods", r.Method)
				}
				return serve()
			}
			f.start()
			f.wantState(expanded(2))
		})
	}
}

func TestChangesWaitForAMove(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.moving.Store(true)
		f.start()
		f.advance(time.Minute)
		f.wantCalls()
		f.wantEvents("Normal...moved off", "Normal...moved off")
		f.moving.Store(false)
		f.advance(recheck)
		f.wantState(bothDone)
	})
}

func TestChangesWaitForOtherCalls(t *testing.T) {
	for _, kind := range []order.Kind{order.Fence, order.Delete} {
		subtest(t, string(kind), both, func(f *fixture) {
			end := f.begin(kind)
			f.start()
			f.wantCalls()
			end()
			f.advance(instant)
			f.wantState(bothDone)
		})
	}
}

func TestFenceLeavesRunningChangesToEnd(t *testing.T) {
	test(t, both, func(f *fixture) {
		f.driver.set(behaviour{takes: time.Second})
		f.start()
		f.moving.Store(true)
		defer f.begin(order.Fence)()
		f.advance(time.Second)
		f.wantState(bothDone)
	})
}

func TestDeletionWaitsForAChange(t *testing.T) {
	for name, s := range eitherChange {
		subtest(t, name, s, func(f *fixture) {
			f.driver.set(behaviour{takes: time.Second})
			f.start()
			during := f.begin(order.Delete) != nil
			f.advance(time.Second)
			if after := f.begin(order.Delete) != nil; during || !after {
				f.t.Errorf("a deletion may begin during the call: %v, after it: %v", during, after)
			}
		})
	}
}
