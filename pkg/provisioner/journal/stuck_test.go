package journal

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// Put must not block forever, for example on a broken webhook for ConfigMaps.
func TestPutReturnsALastingServerError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		down := a.refuses(apierrors.NewInternalError(errors.New("failed calling webhook")))
		put := make(chan error, 1)
		go func() { put <- j.Put(t.Context(), "a", "1") }()
		select {
		case err := <-put:
			if err == nil || !strings.Contains(err.Error(), "failed calling webhook") {
				t.Errorf("Put() = %v, want the server's error", err)
			}
		case <-time.After(2 * DefaultTimeout):
			t.Errorf("Put() still waits after %v", 2*DefaultTimeout)
			down.Store(false)
			<-put
		}
		down.Store(false)
		must(t, j.Put(t.Context(), "b", "2"))
		if diff := cmp.Diff(map[string]string{"b": "2"}, a.data()); diff != "" {
			t.Errorf("in the cluster (-want +got):\n%s", diff)
		}
		must(t, stop())
	})
}

func TestRemovalOutlastsAServerThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", "1"))
		down := a.refuses(apierrors.NewInternalError(errors.New("failed calling webhook")))
		j.Remove("a")
		time.Sleep(10 * DefaultTimeout)
		down.Store(false)
		time.Sleep(2*DefaultRetryMax + DefaultRemoveWithin)
		synctest.Wait()
		if len(a.data()) != 0 {
			t.Errorf("in the cluster: %v", a.data())
		}
		must(t, stop())
	})
}

// The caller does not repeat the removal.
func TestRemovalOutlastsAPutThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", "1"))
		denied := a.refuses(apierrors.NewForbidden(v1.Resource("configmaps"), name, errors.New("no role")))
		j.Remove("a")
		if err := j.Put(t.Context(), "a", "2"); err == nil {
			t.Error("Put() succeeds")
		}
		denied.Store(false)
		time.Sleep(2*DefaultRetryMax + DefaultRemoveWithin)
		synctest.Wait()
		if len(a.data()) != 0 {
			t.Errorf("in the cluster: %v", a.data())
		}
		must(t, stop())
	})
}

// The second attempt discards what the first one read.
func TestOpenedAtTheSecondAttempt(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 50
	old, _, stop := open(t, cfg)
	must(t, old.Put(t.Context(), "first", strings.Repeat("x", 39)))
	must(t, old.Put(t.Context(), "second", strings.Repeat("x", 39)))
	must(t, stop())
	j, err := New(cfg)
	must(t, err)
	a.before = func(cm *v1.ConfigMap) error {
		if cm.Name == name+"-1" {
			return apierrors.NewInternalError(errors.New("a moment"))
		}
		return nil
	}
	if _, err := j.Open(t.Context()); err == nil {
		t.Fatal("Open() succeeds")
	}
	a.before = nil
	delete(a.maps, name+"-0")
	records, err := j.Open(t.Context())
	must(t, err)
	if _, ok := records["first"]; ok || len(records) != 1 {
		t.Errorf("Open() = %v", records)
	}
}

// After a typo in --leader-election-namespace, lists are empty and creates return NotFound. Open must fail
// rather than loop.
func TestOpenFailsInAMissingNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		a.before = func(*v1.ConfigMap) error {
			time.Sleep(time.Millisecond)
			return apierrors.NewNotFound(v1.Resource("namespaces"), "slip")
		}
		j, err := New(config(a))
		must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := j.Open(ctx); err == nil || !strings.Contains(err.Error(), `"slip" not found`) || ctx.Err() != nil {
			t.Errorf("Open: %v, context: %v", err, ctx.Err())
		}
	})
}
