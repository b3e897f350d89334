package model

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	clienttesting "k8s.io/client-go/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	outagehistory "github.com/ha-sidecar/ha-sidecar/internal/report/history"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const historyName = "ha-sidecar-cluster-history"

// pastOutages returns what kubectl ha-sidecar history would list.
func (w *world) pastOutages() (outages []status.PastOutage) {
	w.t.Helper()
	for _, cm := range fakeapi.List[v1.ConfigMap](w.api) {
		if cm.Name == historyName {
			stored, err := outagehistory.Decode(cm)
			check(err)
			outages = append(outages, stored...)
		}
	}
	return outages
}

// nodeOf returns where a workload's pod is.
func (w *world) nodeOf(workload string) (node string) {
	w.do(func() { node = w.podOf(workload).Spec.NodeName })
	return node
}

// moveByFailure hangs the node of a workload, and returns the outage as its users have seen it. during runs once the node
// is fenced.
func (w *world) moveByFailure(workload string, during func()) status.PastOutage {
	w.t.Helper()
	seen := status.PastOutage{Pod: workload, From: w.nodeOf(workload), Failed: time.Now()}
	w.each(func(m *machine) { hangKubelet(m) }, seen.From)
	w.awaitTaint(seen.From)
	during()

	w.await("the pod runs elsewhere", 5*time.Minute, func() bool { return w.isReadyOutside(workload, seen.From) })
	seen.Ended = time.Now()
	seen.To = w.nodeOf(workload)

	w.await("the cluster is whole", time.Hour, w.isWhole)
	w.run(20 * time.Minute)
	return seen
}

// isLike allows for the last heartbeat, by which a failure is dated, and which may be 10 s earlier.
func isLike(got, seen status.PastOutage) bool {
	hasTimes := got.Failed.Sub(seen.Failed).Abs() <= 11*time.Second && got.Ended.Sub(seen.Ended).Abs() <= 11*time.Second
	return hasTimes && got.Pod == seen.Pod && got.From == seen.From && got.To == seen.To
}

func TestHistoryHasEachOutageOfANightOnce(t *testing.T) {
	play(t, setup{prepare: func(w *world) { w.keepWorkloads("db-0") }}, func(w *world) {
		w.spreadRenewals()
		want := []status.PastOutage{
			w.moveByFailure("db-0", func() {}),
			w.moveByFailure("db-0", func() { w.do(func() { w.kill(time.Second) }) }),
			w.moveByFailure("db-0", func() {}),
		}

		// Too many nodes fail for any move, and the leader changes meanwhile.
		home := w.nodeOf("db-0")
		failing := []string{home}
		for _, m := range w.machines {
			if m.name != home && len(failing) < 3 {
				failing = append(failing, m.name)
			}
		}
		mass := status.PastOutage{Pod: "db-0", From: home, Failed: time.Now()}
		w.cut(failing...)
		w.run(2 * time.Minute)
		w.changeLeaderAndRun(2 * time.Minute)
		w.each(w.reconnect, failing...)
		w.await("the pod is back", 5*time.Minute, w.allAreReady)
		mass.Ended = time.Now()
		w.run(10 * time.Minute)

		got := w.pastOutages()
		if len(got) != 4 {
			t.Fatalf("the history has %d outages: %+v", len(got), got)
		}
		for i, seen := range append(want, mass) {
			if !isLike(got[i], seen) || (got[i].Way == status.PowerFence) != (i < 3) {
				t.Errorf("outage %d is\n%+v, but users saw\n%+v", i, got[i], seen)
			}
		}
		if got[3].Reason != string(move.BreakerOpen) {
			t.Errorf("the mass failure has the reason %q", got[3].Reason)
		}
	})
}

// denyHistory fails each write of the history until the returned function is called.
func (w *world) denyHistory() (allow func()) {
	w.api.SetFault(func(a clienttesting.Action) (before, after error) {
		if write, hasObject := a.(clienttesting.CreateAction); hasObject {
			if cm, isConfigMap := write.GetObject().(*v1.ConfigMap); isConfigMap && cm.Name == historyName {
				return errors.New("exceeded quota"), nil
			}
		}
		return nil, nil
	})
	return func() { w.api.SetFault(nil) }
}

func TestHistoryThatCannotBeWrittenDelaysNoMove(t *testing.T) {
	var took [2]time.Duration
	for i, isDenied := range []bool{false, true} {
		t.Run(fmt.Sprint("denied ", isDenied), func(t *testing.T) {
			play(t, setup{prepare: func(w *world) { w.keepWorkloads("db-0") }}, func(w *world) {
				allow := func() {}
				if isDenied {
					allow = w.denyHistory()
				}

				seen := w.moveByFailure("db-0", func() {})
				took[i] = seen.Ended.Sub(seen.Failed)
				if stored := len(w.pastOutages()) > 0; stored == isDenied {
					t.Errorf("the history has %+v", w.pastOutages())
				}

				allow()
				w.run(time.Minute)
				if got := w.pastOutages(); len(got) != 1 || !isLike(got[0], seen) {
					t.Errorf("the history has %+v, but users saw %+v", got, seen)
				}
			})
		})
	}

	if took[1] > took[0] {
		t.Errorf("the move takes %v, and %v without a history", took[0], took[1])
	}
}

func TestHistoryHasAReplicaThatWasStopped(t *testing.T) {
	play(t, onNAS(3, notesOn("n0")), func(w *world) {
		w.awaitHealing(time.Minute)
		w.run(2 * time.Minute)

		got := w.pastOutages()
		if len(got) != 1 || got[0].Pod != "notes-first" || got[0].Way != status.Eviction || got[0].Ended.IsZero() || !strings.HasPrefix(got[0].To, "n") {
			t.Errorf("the history has %+v", got)
		}
	})
}

func TestQuietClusterWritesNoHistory(t *testing.T) {
	play(t, setup{}, func(w *world) {
		w.spreadRenewals()
		w.do(func() { w.rollOut("db-1") })
		w.cut("n2")
		w.run(25 * time.Second)
		w.each(w.reconnect, "n2")
		w.run(10 * time.Minute)

		if got := w.pastOutages(); len(got) > 0 {
			t.Errorf("a rollout and a blip are recorded as %+v", got)
		}
	})
}

func TestEvictionThatTwoLeadersShareIsRecordedOnce(t *testing.T) {
	for _, c := range [][2]int{{2, 1}, {2, 15}, {9, 1}, {9, 5}, {9, 15}} {
		killedAfter, leaderless := time.Duration(c[0])*time.Second, time.Duration(c[1])*time.Second
		t.Run(fmt.Sprint(killedAfter, leaderless), func(t *testing.T) {
			play(t, onNAS(3, func(w *world) {
				w.addWorkload("files-1", "n0", filesDriver)
				w.addFileUser("notes", "n0")
			}), func(w *world) {
				w.spreadRenewals()
				w.do(func() {
					w.stopTakes = 10 * time.Second
					w.loseHandles()
				})
				w.await("both pods stop", 2*time.Minute, func() bool { return w.evictions >= 2 })
				w.run(killedAfter)
				w.do(func() { w.kill(leaderless) })
				w.run(10 * time.Minute)

				got := w.pastOutages()
				isWrong := func(e status.PastOutage) bool {
					return e.Way != status.Eviction || e.From != "n0" || e.To == "" || e.Ended.IsZero() || e.Ended.Sub(e.Failed) > time.Minute
				}
				if len(got) != 2 || slices.ContainsFunc(got, isWrong) {
					t.Errorf("the history has %+v", got)
				}
			})
		})
	}
}
