package journal

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

var wholePage = strings.Repeat("x", smallPageBytes)

func TestEarlierHolderCannotAddAPage(t *testing.T) {
	a := newAPI()
	old, _, stopOld := open(t, config(a))
	must(t, old.Put(t.Context(), "a", wholePage))
	_, _, stop := open(t, config(a))
	if err := old.Put(t.Context(), "b", "2"); !errors.Is(err, ErrTakenOver) || a.data()["b"] != "" {
		t.Errorf("Put() after a takeover = %v, and the cluster has %q", err, a.data()["b"])
	}
	_ = stopOld()
	must(t, stop())
}

func TestPageAddedDuringATakeoverIsRead(t *testing.T) {
	a := newAPI()
	old, _, stopOld := open(t, config(a))
	must(t, stopOld())
	a.before = func(*v1.ConfigMap) error {
		a.before = nil
		_, err := a.store(old.configMap(&page{number: 1, uid: "uid of " + name + "-1"}, map[string]string{"b": "2"}), true)
		return err
	}
	_, records, stop := open(t, config(a))
	if records["b"] != "2" {
		t.Errorf("Open() = %v", records)
	}
	must(t, stop())
}

func TestUnacknowledgedRecordDoesNotStayOnALaterPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", wholePage))
		a.after = func(cm *v1.ConfigMap) error {
			if cm.Data["b"] == "lost" {
				return apierrors.NewTimeoutError("the answer is lost", 0)
			}
			return nil
		}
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
	a.before = func(cm *v1.ConfigMap) error {
		if cm.Name != j.pageName(0) {
			return apierrors.NewForbidden(v1.Resource("configmaps"), cm.Name, errors.New("exceeded quota"))
		}
		return nil
	}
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
		down := a.refuses(apierrors.NewInternalError(errors.New("etcd is down")))
		var retries batch
		for _, key := range keys {
			if err := j.Put(t.Context(), key, wholePage); err == nil {
				t.Error("Put() succeeded in an outage")
			}
			retries.puts = append(retries.puts, &put{key: key, value: wholePage, done: make(chan error, 1)})
		}
		must(t, stop()) // so that all retries are in one batch
		down.Store(false)
		must(t, j.write(t.Context(), retries))
		if len(a.data()) != len(keys) || len(a.maps) != len(keys) {
			t.Errorf("%d records on %d pages, want %d with a page each", len(a.data()), len(a.maps), len(keys))
		}
	})
}
