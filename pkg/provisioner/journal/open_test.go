package journal

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func TestEarlierHolderCannotWriteAfterATakeover(t *testing.T) {
	a := newAPI()
	old, _, stopOld := open(t, config(a))
	must(t, old.Put(t.Context(), "a", "1"))
	_, records, stop := open(t, config(a))
	if records["a"] != "1" {
		t.Errorf("the new holder finds %v", records)
	}
	if err := old.Put(t.Context(), "b", "2"); !errors.Is(err, ErrTakenOver) {
		t.Errorf("Put() of the earlier holder = %v, want ErrTakenOver", err)
	}
	if err := stopOld(); !errors.Is(err, ErrTakenOver) {
		t.Errorf("Run() of the earlier holder = %v, want ErrTakenOver", err)
	}
	if _, ok := a.data()["b"]; ok {
		t.Error("the earlier holder wrote")
	}
	must(t, stop())
}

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
	a.beforeWrite(func(*v1.ConfigMap) error {
		a.SetFault(nil)
		a.put(name+"-1", map[string]string{"b": "2"}, nil, fmt.Sprint(old.epoch))
		return nil
	})
	_, records, stop := open(t, config(a))
	if records["b"] != "2" {
		t.Errorf("Open() = %v", records)
	}
	must(t, stop())
}

// A page that the earlier holder created late is found when its number is needed.
func TestLatePageOfTheEarlierHolderIsFound(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 50
	old, _, stopOld := open(t, cfg)
	var found map[string]string
	cfg.Found = func(_ context.Context, records map[string]string) { found = records }
	j, _, stop := open(t, cfg)
	// The request was in flight when the lease was lost.
	old.addPage(&page{number: 1})
	if err := old.writePage(t.Context(), old.pages[1], map[string]string{"late": "x"}, nil); err != nil {
		t.Fatal(err)
	}
	must(t, j.Put(t.Context(), "a", strings.Repeat("x", 40)))
	must(t, j.Put(t.Context(), "b", strings.Repeat("x", 40)))
	equal(t, "found", map[string]string{"late": "x"}, found)
	if data := a.data(); len(data) != 3 || data["late"] != "x" {
		t.Errorf("in the cluster: %v", data)
	}
	if data := j.Records(); len(data) != 3 {
		t.Errorf("Records() = %v", data)
	}
	_ = stopOld()
	must(t, stop())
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
	a.fail(apierrors.NewInternalError(errors.New("a moment")), name+"-1")
	if _, err := j.Open(t.Context()); err == nil {
		t.Fatal("Open() succeeds")
	}
	a.SetFault(nil)
	a.delete(name + "-0")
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
		a.beforeWrite(func(*v1.ConfigMap) error {
			time.Sleep(time.Millisecond)
			return apierrors.NewNotFound(v1.Resource("namespaces"), "slip")
		})
		j, err := New(config(a))
		must(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := j.Open(ctx); err == nil || !strings.Contains(err.Error(), `"slip" not found`) || ctx.Err() != nil {
			t.Errorf("Open: %v, context: %v", err, ctx.Err())
		}
	})
}

func TestInvalidEpochIsOverwritten(t *testing.T) {
	for _, epoch := range []string{"", "soon", "-7", "9223372036854775807", "9223372036854775808"} {
		a := newAPI()
		a.put(name+"-0", map[string]string{"k": "v"}, nil, epoch)
		j, records, stop := open(t, config(a))
		if records["k"] != "v" || j.Status().Epoch != 1 {
			t.Errorf("%q: %v, epoch %d", epoch, records, j.Status().Epoch)
		}
		must(t, j.Put(context.WithoutCancel(t.Context()), "l", "w"))
		must(t, stop())
	}
}

// Each holder learns how long earlier operations may continue, including those from before the previous
// holder.
func TestOutlasting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		holder := func(outlast, want time.Duration) {
			t.Helper()
			cfg := config(a)
			cfg.Outlast = outlast
			j, _, stop := open(t, cfg)
			if got := j.Outlasting(); got != want {
				t.Errorf("%v after the last holder, want %v", got, want)
			}
			time.Sleep(time.Minute)
			must(t, j.Put(t.Context(), "uid-1", "one"))
			must(t, stop())
		}
		holder(10*time.Minute, 0)
		holder(15*time.Second, 10*time.Minute)
		holder(15*time.Second, 9*time.Minute)
		j, _, stop := open(t, config(a))
		j.Remove("uid-1")
		must(t, stop())
		holder(0, 0) // nothing was left
		// Invalid values are ignored or clamped.
		for text, want := range map[string]time.Duration{"": 0, "long": 0, "-5m": 0, "1000000h": maxOutlast} {
			a.annotate(firstPage, annotationOutlast, text)
			j, err := New(config(a))
			must(t, err)
			_, err = j.Open(t.Context())
			must(t, err)
			if got := j.Outlasting(); got != want {
				t.Errorf("%q: %v, want %v", text, got, want)
			}
		}
	})
}
