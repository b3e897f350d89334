package leader

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

func TestEveryWriteOfTheFirstLeaseIsAnnotated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.give("a", "old", 1)
		s.api.Admit = func(_, obj fakeapi.Object) error {
			if lease := obj.(*coordinationv1.Lease); (lease.Annotations["mode"] == "observe") != (lease.Name == "a") {
				t.Errorf("lease %s is written with %v", lease.Name, lease.Annotations)
			}
			return nil
		}
		cfg := config(&link{server: s}, "one", "a", "b")
		cfg.Annotate = func(lease *coordinationv1.Lease) { lease.Annotations = map[string]string{"mode": "observe"} }
		r := s.startWith(t, cfg, func(ctx context.Context) error { <-ctx.Done(); return nil })
		<-r.leads
		fakeapi.Delete[coordinationv1.Lease](s.api, ns, "a")
		time.Sleep(time.Minute)
		if holder, err := s.holder("a"), r.end(); holder != "one" || err != nil {
			t.Errorf("the deleted lease was held by %q: %v", holder, err)
		}
	})
}
