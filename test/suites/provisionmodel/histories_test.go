//go:debug randseednop=0
package provisionmodel

import (
	"flag"
	"fmt"
	"math/rand"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
)

var (
	first = flag.Uint64("first", 1, "the seed of the first history; each has the next one")
	count = flag.Uint64("histories", 90, "how many are played")
)

func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1) // makes the order of simultaneous events repeatable
	// The second handler sleeps relative to the last error, which may be from another history.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	goleak.VerifyTestMain(m)
}

// TestHistories ends with the first history that fails.
func TestHistories(t *testing.T) {
	for seed := *first; seed < *first+*count && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rand.Seed(int64(seed)) //nolint:staticcheck // client-go's jitter uses the global source
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t.Context(), seed)
				w.play()
				t.Logf("the history of seed %d:\n%s", seed, &w.trace)
				if len(w.violations) > 0 {
					t.Errorf("seed %d:\n%s", seed, strings.Join(w.violations, "\n"))
				}
			})
		})
	}
}

const (
	steps    = 80
	retryMax = 30 * time.Second
	// giveUpAfter is longer than all steps together, and shorter than converge.
	giveUpAfter = 3 * time.Minute
)

func (w *world) play() {
	w.newClasses()
	w.newNodes()
	for range steps {
		w.step()
		synctest.Sleep(w.within("step", 2*time.Second) / time.Duration(1+w.draw("step", 10)))
	}
	w.logf("nothing fails any more")
	w.healthy.Store(true)
	w.newNodes()
	if w.replica != nil && w.draw("end", 2) == 0 {
		w.kill()
	}
	w.converge()
	w.checkBound()
	w.checkLeaks()
	w.logf("all claims are deleted")
	for _, claim := range all[v1.PersistentVolumeClaim](w.api.Changes(), claims) {
		w.remove(claim.Name)
	}
	w.converge()
	w.checkLeaks()
	w.checkCleanedUp()
	w.checkIdle()
	w.kill()
	time.Sleep(time.Hour) // lets its calls finish
}

// step performs one random action.
func (w *world) step() {
	switch {
	case w.replica != nil && w.replica.dead.Load():
		w.kill()
	case w.replica == nil && w.draw("start", 3) == 0:
		w.start()
	case w.draw("act", 2) == 0:
		if !w.slowBinder || w.draw("bind", 8) == 0 {
			w.bind()
		}
	default:
		w.edit()
	}
}

// converge runs a process and the binder long enough to finish all work.
func (w *world) converge() {
	if w.replica != nil && w.replica.dead.Load() {
		w.kill()
	}
	if w.replica == nil {
		w.start()
	}
	for range 10 {
		synctest.Sleep(retryMax)
		w.bind()
	}
}

// checkIdle finds calls and writes while there is nothing to do.
func (w *world) checkIdle() {
	changes, calls := len(w.api.Changes()), w.driver.calls
	synctest.Sleep(time.Hour)
	if len(w.api.Changes()) != changes || w.driver.calls != calls {
		w.violated("%d calls and %d writes in an idle hour", w.driver.calls-calls, len(w.api.Changes())-changes)
	}
}
