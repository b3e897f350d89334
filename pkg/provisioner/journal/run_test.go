package journal

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// Put must not block forever, for example on a broken webhook for ConfigMaps.
func TestPutReturnsALastingServerError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		a.fail(apierrors.NewInternalError(errors.New("failed calling webhook")))
		put := make(chan error, 1)
		go func() { put <- j.Put(t.Context(), "a", "1") }()
		select {
		case err := <-put:
			if err == nil || !strings.Contains(err.Error(), "failed calling webhook") {
				t.Errorf("Put() = %v, want the server's error", err)
			}
		case <-time.After(2 * DefaultTimeout):
			t.Errorf("Put() still waits after %v", 2*DefaultTimeout)
			a.SetFault(nil)
			<-put
		}
		a.SetFault(nil)
		must(t, j.Put(t.Context(), "b", "2"))
		equal(t, "in the cluster", map[string]string{"b": "2"}, a.data())
		must(t, stop())
	})
}

func TestRemovalOutlastsAServerThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", "1"))
		a.fail(apierrors.NewInternalError(errors.New("failed calling webhook")))
		j.Remove("a")
		time.Sleep(10 * DefaultTimeout)
		a.SetFault(nil)
		synctest.Sleep(2*DefaultRetryMax + DefaultRemoveWithin)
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
		a.fail(apierrors.NewForbidden(v1.Resource("configmaps"), name, errors.New("no role")))
		j.Remove("a")
		if err := j.Put(t.Context(), "a", "2"); err == nil {
			t.Error("Put() succeeds")
		}
		a.SetFault(nil)
		synctest.Sleep(2*DefaultRetryMax + DefaultRemoveWithin)
		if len(a.data()) != 0 {
			t.Errorf("in the cluster: %v", a.data())
		}
		must(t, stop())
	})
}

var wholePage = strings.Repeat("x", smallPageBytes)

func TestUnacknowledgedRecordDoesNotStayOnALaterPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", wholePage))
		a.onWrite(func(cm *v1.ConfigMap) (before, after error) {
			if cm.Data["b"] == "lost" {
				after = apierrors.NewTimeoutError("the response is lost", 0)
			}
			return nil, after
		})
		if err := j.Put(t.Context(), "b", "lost"); err == nil {
			t.Error("Put() succeeded without an answer")
		}
		j.Remove("a")
		must(t, j.Put(t.Context(), "b", "again"))
		j.Remove("b")
		must(t, stop())
		if data := a.data(); len(data) > 0 {
			t.Errorf("in the cluster: %v", data)
		}
	})
}

func TestPagesGrowUnderAQuota(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	a.beforeWrite(func(cm *v1.ConfigMap) error {
		if cm.Name != j.pageName(0) {
			return apierrors.NewForbidden(v1.Resource("configmaps"), cm.Name, errors.New("exceeded quota"))
		}
		return nil
	})
	must(t, j.Put(t.Context(), "a", wholePage))
	if err := j.Put(t.Context(), "b", "2"); !apierrors.IsForbidden(err) {
		t.Errorf("Put() = %v, want the refusal", err)
	}
	must(t, j.Put(t.Context(), "b", "2"))
	must(t, stop())
}

func TestRetriesAfterAnOutageKeepPagesBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, keys := newAPI(), []string{"a", "b", "c", "d"}
		j, _, stop := open(t, config(a))
		a.fail(apierrors.NewInternalError(errors.New("etcd is down")))
		var retries batch
		for _, key := range keys {
			if err := j.Put(t.Context(), key, wholePage); err == nil {
				t.Error("Put() succeeded in an outage")
			}
			retries.puts = append(retries.puts, &put{key: key, value: wholePage, done: make(chan error, 1)})
		}
		must(t, stop()) // so that all retries are in one batch
		a.SetFault(nil)
		must(t, j.write(t.Context(), retries))
		if len(a.data()) != len(keys) || len(a.pages()) != len(keys) {
			t.Errorf("%d records on %d pages, want %d with a page each", len(a.data()), len(a.pages()), len(keys))
		}
	})
}

// onTwoPages returns a journal with one record on two pages: the new holder put it on the first, and then the
// earlier holder created the second.
func onTwoPages(t *testing.T, a *api) (j *Journal, stop func() error) {
	t.Helper()
	cfg := config(a)
	cfg.PageBytes = 50
	old, _, stopOld := open(t, cfg)
	j, _, stop = open(t, cfg)
	must(t, j.Put(t.Context(), "twice", "x"))
	old.addPage(&page{number: 1})
	must(t, old.writePage(t.Context(), old.pages[1], map[string]string{"twice": "x"}, nil))
	_ = stopOld()
	must(t, j.Put(t.Context(), "full", strings.Repeat("x", 39)))
	must(t, j.Put(t.Context(), "more", strings.Repeat("x", 39)))
	for _, page := range []string{name + "-0", name + "-1"} {
		if a.page(page).Data["twice"] != "x" {
			t.Fatalf("page %s holds %v", page, a.page(page).Data)
		}
	}
	return j, stop
}

func TestRecordOnTwoPagesIsRemovedFromBoth(t *testing.T) {
	a := newAPI()
	j, stop := onTwoPages(t, a)
	j.Remove("twice")
	must(t, stop())
	if _, ok := a.data()["twice"]; ok {
		t.Errorf("the record stays: %v", a.data())
	}
}

func TestRecordOnTwoPagesIsRemovedByTheNextHolder(t *testing.T) {
	a := newAPI()
	_, stop := onTwoPages(t, a)
	must(t, stop())
	j, records, stop := open(t, config(a))
	if records["twice"] != "x" {
		t.Errorf("the next holder finds %v", records)
	}
	j.Remove("twice")
	must(t, stop())
	if _, ok := a.data()["twice"]; ok {
		t.Errorf("the record stays: %v", a.data())
	}
}

func TestPartialRemovalIsRetried(t *testing.T) {
	for _, fails := range []string{name + "-0", name + "-1"} {
		t.Run(fails, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newAPI()
				j, stop := onTwoPages(t, a)
				a.fail(apierrors.NewForbidden(v1.Resource("configmaps"), fails, errors.New("no role")), fails)
				j.Remove("twice")
				time.Sleep(3 * DefaultRemoveWithin)
				a.SetFault(nil)
				synctest.Sleep(3 * DefaultRemoveWithin)
				if _, ok := a.data()["twice"]; ok {
					t.Errorf("the record stays: %v", a.data())
				}
				must(t, stop())
			})
		})
	}
}
