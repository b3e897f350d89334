package leader

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// refuse acts like an API server that has not loaded the roles yet.
func refuse(_ context.Context, _, name string) error {
	return apierrors.NewForbidden(coordinationv1.Resource("leases"), name, errors.New("RBAC: not found"))
}

// A restarting API server refuses requests for a few seconds. The leader, the standby and a starting
// replica all survive that.
func TestTransientRefusalEndsNoReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		leader := s.start(t, "leader", "a", "b")
		<-leader.leads
		standby := s.start(t, "standby", "a", "b")
		time.Sleep(time.Minute)
		leader.link.on(refuse)
		standby.link.on(refuse)
		fresh := config(&link{server: s}, "fresh", "a", "b")
		fresh.Client.(*link).on(refuse)
		starting := s.startWith(t, fresh, func(ctx context.Context) error { <-ctx.Done(); return nil })
		time.Sleep(deadline / 2)
		for _, r := range []*replica{leader, standby, starting} {
			r.link.on(nil)
		}
		time.Sleep(time.Minute)
		if !leader.IsLeader() {
			t.Error("the leader does not lead any more")
		}
		for name, r := range map[string]*replica{"leader": leader, "standby": standby, "starting": starting} {
			select {
			case err := <-r.done:
				t.Fatalf("%s ended: %v", name, err)
			default:
			}
		}
		// A standby that once had access retries forever.
		standby.link.on(refuse)
		time.Sleep(time.Hour)
		select {
		case err := <-standby.done:
			t.Fatalf("the standby ended: %v", err)
		default:
		}
		for _, r := range []*replica{standby, starting, leader} {
			if err := r.end(); err != nil {
				t.Error(err)
			}
		}
	})
}

// A permanent refusal ends the election with an error that says what to do.
func TestRefusalEndsTheElection(t *testing.T) {
	lease := coordinationv1.Resource("leases")
	kind := schema.GroupKind{Group: "coordination.k8s.io", Kind: "Lease"}
	for name, c := range map[string]struct {
		verb string
		err  error
		want string
	}{
		"no access":      {"get", apierrors.NewForbidden(lease, "a", errors.New("RBAC")), "grant get, create and update on leases in that namespace"},
		"no right to":    {"create", apierrors.NewForbidden(lease, "a", errors.New("RBAC")), "grant get, create and update"},
		"bad token":      {"get", apierrors.NewUnauthorized("who"), "credentials"},
		"bad name":       {"create", apierrors.NewInvalid(kind, "A", nil), "name"},
		"no namespace":   {"create", apierrors.NewNotFound(v1.Resource("namespaces"), ns), "create the namespace"},
		"server is away": {"get", errors.New("connection refused"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				l := &link{server: s}
				l.on(func(_ context.Context, verb, lease string) error {
					if verb == c.verb && lease == "b" {
						return c.err
					}
					return nil
				})
				r := s.startWith(t, config(l, "me", "a", "b"), func(context.Context) error { return nil })
				defer r.stop()
				if c.want == "" {
					time.Sleep(time.Hour)
					select {
					case err := <-r.done:
						t.Fatalf("Run() = %v although the server may come back", err)
					default:
						_ = r.end()
					}
					return
				}
				err := <-r.done
				if !errors.Is(err, c.err) || !strings.Contains(err.Error(), "lease csi/b") || !strings.Contains(err.Error(), c.want) {
					t.Errorf("Run() = %v, want one that names lease csi/b and says %q", err, c.want)
				}
				if s.holder("a") != "" {
					t.Error("the first lease was not released")
				}
			})
		})
	}
}
