package journal

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"
)

func TestRecordIsDurableWhenPutReturns(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	must(t, j.Put(t.Context(), "uid-1", "one"))
	equal(t, "in the cluster", map[string]string{"uid-1": "one"}, a.data())
	must(t, stop())
	_, records, stop := open(t, config(a))
	equal(t, "the next holder finds", map[string]string{"uid-1": "one"}, records)
	must(t, stop())
}

func TestConcurrentPutsAreBatched(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	before := a.written()
	begun, resume := make(chan struct{}), make(chan struct{})
	var once sync.Once
	a.beforeWrite(func(*v1.ConfigMap) error {
		once.Do(func() { close(begun); <-resume })
		return nil
	})
	var puts sync.WaitGroup
	puts.Go(func() { must(t, j.Put(t.Context(), "first", "x")) })
	<-begun
	for i := range 100 {
		puts.Go(func() { must(t, j.Put(t.Context(), fmt.Sprintf("uid-%d", i), "x")) })
	}
	for {
		j.mu.Lock()
		n := len(j.puts)
		j.mu.Unlock()
		if n == 100 {
			break
		}
	}
	close(resume)
	puts.Wait()
	if n := a.written() - before; n != 2 {
		t.Errorf("101 records took %d writes, want 2", n)
	}
	if n := len(a.data()); n != 101 {
		t.Errorf("%d records in the cluster, want 101", n)
	}
	must(t, stop())
}

func TestRemovalGoesWithTheNextWriteOrWithinItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", "1"))
		j.Remove("a")
		synctest.Wait()
		if _, ok := a.data()["a"]; !ok {
			t.Error("a removal was written on its own at once")
		}
		must(t, j.Put(t.Context(), "b", "2"))
		equal(t, "after the next write", map[string]string{"b": "2"}, a.data())
		j.Remove("b")
		synctest.Sleep(DefaultRemoveWithin)
		if len(a.data()) != 0 {
			t.Errorf("still there after %v: %v", DefaultRemoveWithin, a.data())
		}
		must(t, stop())
	})
}

func TestStopWritesWhatIsLeft(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	must(t, j.Put(t.Context(), "a", "1"))
	j.Remove("a")
	must(t, stop())
	if len(a.data()) != 0 {
		t.Errorf("a removal was lost: %v", a.data())
	}
	if err := j.Put(t.Context(), "b", "2"); err == nil {
		t.Error("a closed journal accepts a record")
	}
}

func TestPagesAreBounded(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 100
	j, _, stop := open(t, cfg)
	for i := range 10 {
		must(t, j.Put(t.Context(), fmt.Sprintf("k%d", i), strings.Repeat("x", 40)))
	}
	if n := len(a.pages()); n != 5 {
		t.Errorf("%d pages, want 5", n)
	}
	if err := j.Put(t.Context(), "big", strings.Repeat("x", 100)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Put() of a large record = %v, want ErrTooLarge", err)
	}
	// Freed space is reused.
	j.Remove("k0")
	must(t, j.Put(t.Context(), "k10", strings.Repeat("x", 40)))
	if _, ok := a.page(name + "-0").Data["k10"]; !ok {
		t.Errorf("a new record did not reuse the space of an old one")
	}
	must(t, stop())
	_, records, stop := open(t, cfg)
	if len(records) != 10 {
		t.Errorf("%d records found, want 10", len(records))
	}
	must(t, stop())
}

func TestFirstPagesAreSmallAndFew(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	must(t, j.Put(t.Context(), "large", strings.Repeat("x", 2*smallPageBytes)))
	var puts errgroup.Group
	for i := range 200 {
		puts.Go(func() error { return j.Put(t.Context(), fmt.Sprint(i), strings.Repeat("x", 4000)) })
	}
	must(t, errors.Join(puts.Wait(), stop()))
	for number, want := range map[int]int{0: 1, 1: 4, smallPages - 1: 4, smallPages: 200 - 4*(smallPages-1)} {
		if got := len(a.page(j.pageName(number)).Data); got != want {
			t.Errorf("page %d has %d records, want %d", number, got, want)
		}
	}
}

func TestBadKeyIsRefused(t *testing.T) {
	j, _, stop := open(t, config(newAPI()))
	if err := j.Put(t.Context(), "no key", "x"); err == nil {
		t.Error("an invalid key was accepted")
	}
	must(t, stop())
}

func TestLostResponseIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		cfg := config(a)
		cfg.Found = func(_ context.Context, records map[string]string) { t.Errorf("Found(%v) of our own records", records) }
		j, _, stop := open(t, cfg)
		before := a.written()
		a.loseResponse(apierrors.NewTimeoutError("the response is lost", 1))
		must(t, j.Put(t.Context(), "a", "1"))
		equal(t, "in the cluster", map[string]string{"a": "1"}, a.data())
		equal(t, "writes", 2, a.written()-before)
		must(t, stop())
	})
}

func TestForbiddenWriteFailsAndRecovers(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	a.beforeWrite(func(cm *v1.ConfigMap) error {
		return apierrors.NewForbidden(v1.Resource("configmaps"), cm.Name, errors.New("no role"))
	})
	err := j.Put(t.Context(), "a", "1")
	if err == nil || !strings.Contains(err.Error(), "allow get, list, create and update of configmaps") {
		t.Errorf("Put() = %v, want what to do", err)
	}
	a.SetFault(nil)
	must(t, j.Put(t.Context(), "a", "1"))
	if a.data()["a"] != "1" {
		t.Errorf("in the cluster: %v", a.data())
	}
	must(t, stop())
}

func TestDeletedPageIsRecreated(t *testing.T) {
	a := newAPI()
	j, _, stop := open(t, config(a))
	must(t, j.Put(t.Context(), "a", "1"))
	a.delete(firstPage)
	must(t, j.Put(t.Context(), "b", "2"))
	equal(t, "in the cluster", map[string]string{"a": "1", "b": "2"}, a.data())
	must(t, stop())
}

func TestPutGivesUpWithItsContextAndLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		a.fail(apierrors.NewServiceUnavailable("no server"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := j.Put(ctx, "a", "1"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Put() = %v", err)
		}
		a.SetFault(nil)
		synctest.Sleep(2 * DefaultRetryMax)
		if len(a.data()) != 0 {
			t.Errorf("a record that was given up stays: %v", a.data())
		}
		must(t, stop())
	})
}

// A cancelled replacement must not remove the record.
func TestRecordIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAPI()
		j, _, stop := open(t, config(a))
		must(t, j.Put(t.Context(), "a", "1"))
		must(t, j.Put(t.Context(), "a", "2"))
		if got := j.Records()["a"]; got != "2" {
			t.Errorf("the record is %q", got)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if err := j.Put(ended, "a", "3"); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("Put() = %v", err)
		}
		time.Sleep(2 * DefaultRetryMax)
		if got := j.Records()["a"]; got == "" {
			t.Error("the record is gone")
		}
		must(t, stop())
	})
}

func TestConfigIsValidated(t *testing.T) {
	for problem, change := range map[string]func(*Config){
		"Client must":      func(c *Config) { c.Client = nil },
		"a Namespace must": func(c *Config) { c.Namespace = "" },
		"cannot begin":     func(c *Config) { c.Name = "No_Name" },
		"not be neg":       func(c *Config) { c.Timeout = -1 },
	} {
		cfg := config(newAPI())
		change(&cfg)
		if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("New() = %v, want %q", err, problem)
		}
	}
}

// After any sequence of puts, removals and restarts, the next holder finds exactly the acknowledged records.
func TestNothingAcknowledgedIsEverLost(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		a := newAPI()
		cfg := config(a)
		cfg.PageBytes = 64
		j, _, stop := open(t, cfg)
		want := map[string]string{}
		n := 0
		for range rapid.IntRange(1, 30).Draw(rt, "steps") {
			switch rapid.SampledFrom([]string{"put", "put", "remove", "die", "lose"}).Draw(rt, "step") {
			case "put":
				n++
				key := fmt.Sprintf("k%d", rapid.IntRange(0, 8).Draw(rt, "key"))
				if _, ok := want[key]; ok {
					continue
				}
				value := fmt.Sprintf("%d-%s", n, strings.Repeat("x", rapid.IntRange(0, 30).Draw(rt, "size")))
				must(t, j.Put(t.Context(), key, value))
				want[key] = value
			case "remove":
				for key := range want {
					j.Remove(key)
					delete(want, key)
					break
				}
			case "die":
				must(t, stop())
				var records map[string]string
				j, records, stop = open(t, cfg)
				if diff := cmp.Diff(want, records); diff != "" {
					rt.Fatalf("the next holder finds (-want +got):\n%s", diff)
				}
			case "lose":
				a.loseResponse(apierrors.NewConflict(v1.Resource("configmaps"), "", nil))
			}
		}
		must(t, stop())
		if diff := cmp.Diff(want, a.data()); diff != "" {
			rt.Fatalf("at the end (-want +got):\n%s", diff)
		}
	})
}

func TestStatus(t *testing.T) {
	a := newAPI()
	cfg := config(a)
	cfg.PageBytes = 20
	a.put(name+"-0", map[string]string{"k": "v"}, nil, "6")
	j, err := New(cfg)
	must(t, err)
	equal(t, "before it is open", Status{Namespace: "csi", Name: name}, j.Status())
	j, _, stop := open(t, cfg)
	must(t, j.Put(t.Context(), "key-1", strings.Repeat("x", 14)))
	must(t, j.Put(t.Context(), "key-2", strings.Repeat("x", 14)))
	j.Remove("key-2")
	want := Status{Namespace: "csi", Name: name, Opened: true, Epoch: 7, ConfigMaps: 3, Records: 2, Bytes: 2 + 19}
	equal(t, "status", want, j.Status())
	if page := j.Page("key-1"); page == nil || page.Name != name+"-1" || page.Namespace != "csi" || page.Kind != "ConfigMap" {
		t.Errorf("Page() = %v", page)
	}
	if page := j.Page("k"); page == nil || page.UID != types.UID("uid of "+name+"-0") {
		t.Errorf("Page() = %v, want one with its UID", page)
	}
	if page := j.Page("none"); page != nil {
		t.Errorf("Page() of no record = %v", page)
	}
	must(t, stop())
}
