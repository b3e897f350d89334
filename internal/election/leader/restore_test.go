package leader

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestReplicasExitAfterARestore(t *testing.T) {
	for name, fill := range map[string]func(*server){
		"the snapshot has the same leader":     func(s *server) { s.give("a", "first", 15) },
		"the snapshot has an earlier leader":   func(s *server) { s.give("a", "earlier", 15) },
		"the snapshot has a free lease":        func(s *server) { s.give("a", "", 1) },
		"the snapshot is older than the lease": func(*server) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				first := s.start(t, "first", "a")
				<-first.leads
				second := s.start(t, "second", "a")
				synctest.Sleep(time.Minute)

				restored := newServer()
				fill(restored)
				first.link.connectTo(restored)
				second.link.connectTo(restored)
				time.Sleep(time.Minute)

				for _, r := range []*replica{first, second} {
					if err := r.end(); !errors.Is(err, errRestored) {
						t.Errorf("%s ends with %v", r.cfg.Identity, err)
					}
				}
				if second.isLeading() {
					t.Error("the standby has led")
				}
			})
		})
	}
}

func TestDeletedLeaseIsNoRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.give("a", "dead", 15)
		r := s.start(t, "me", "a")
		synctest.Wait()

		fakeapi.Delete[coordinationv1.Lease](s.api, ns, "a")
		time.Sleep(time.Minute)

		if err := r.end(); err != nil || !r.isLeading() {
			t.Errorf("it has led: %v, and ends with %v", r.isLeading(), err)
		}
	})
}
