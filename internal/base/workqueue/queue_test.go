package workqueue

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/utils/clock"
)

func minutes(failures int) time.Duration { return time.Duration(failures) * time.Minute }

func TestWhenAnItemIsHandedOut(t *testing.T) {
	type queue = *Queue[int]
	for name, c := range map[string]struct {
		do   func(a, b queue)
		want []string
	}{
		"added twice":            {func(a, _ queue) { a.Add(1); a.Add(1) }, []string{"a 0s"}},
		"added for later":        {func(a, _ queue) { a.AddAfter(1, time.Second) }, []string{"a 1s"}},
		"added in backoff":       {func(a, _ queue) { a.Fail(1, minutes); a.Add(1) }, []string{"a 1m0s"}},
		"added before it failed": {func(a, _ queue) { a.Add(1); a.Fail(1, minutes) }, []string{"a 1m0s"}},
		"an earlier timer":       {func(a, _ queue) { a.AddAfter(1, time.Second); a.Fail(1, minutes) }, []string{"a 1m0s"}},
		"failed twice":           {func(a, _ queue) { a.Fail(1, minutes); a.Fail(1, minutes) }, []string{"a 2m0s"}},
		"failed in a sibling":    {func(a, b queue) { a.Add(1); b.Fail(1, minutes); a.Add(1) }, []string{"b 1m0s"}},
		"forgotten":              {func(a, _ queue) { a.Fail(1, minutes); a.Forget(1); a.Add(1) }, []string{"a 0s", "a 1m0s"}},
		"forgotten, failed":      {func(a, _ queue) { a.Fail(1, minutes); a.Forget(1); a.Fail(1, minutes) }, []string{"a 1m0s"}},
		"backoff ended":          {func(a, _ queue) { a.Fail(1, minutes); a.EndBackoff(1); a.Add(1) }, []string{"a 0s", "a 1m0s"}},
		"backoff ended, failed":  {func(a, _ queue) { a.Fail(1, minutes); a.EndBackoff(1); a.Fail(1, minutes) }, []string{"a 2m0s"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := New[int]("a", clock.RealClock{})
				b := a.Sibling("b")
				a.Start()
				b.Start()
				c.do(a, b)
				began, handed := time.Now(), make(chan string, 10)
				for _, q := range []queue{a, b} {
					defer q.ShutDown()
					go func() {
						for range q.Items(t.Context()) {
							handed <- fmt.Sprint(q.name, " ", time.Since(began))
						}
					}()
				}
				time.Sleep(time.Hour)
				var got []string
				for len(handed) > 0 {
					got = append(got, <-handed)
				}
				if !slices.Equal(got, c.want) {
					t.Errorf("got %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := New[int]("", clock.RealClock{})
		q.Start()
		defer q.ShutDown()
		for _, item := range []int{1, 2, 3, 2} {
			q.Add(item)
			time.Sleep(time.Second)
		}
		for range q.Items(t.Context()) {
			break
		}
		if n, oldest := q.Backlog(); n != 2 || oldest != 3*time.Second {
			t.Errorf("Backlog() = %d, %v; want 2, 3s", n, oldest)
		}
	})
}

func TestNothingIsHandedOutAfterTheContextHasEnded(t *testing.T) {
	q := New[int]("", clock.RealClock{})
	q.Start()
	q.Add(1)
	q.ShutDown()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := slices.Collect(q.Items(ctx)); len(got) > 0 {
		t.Errorf("got %v", got)
	}
}
