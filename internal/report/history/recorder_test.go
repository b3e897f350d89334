package history

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/fakeapi"
)

const lease, namespace = "ha-sidecar-cluster", "ha-sidecar"

// lead runs a new leader's Recorder for a time. It sees what observe returns for the time since it began.
func lead(t *testing.T, api *fakeapi.Server, lasts time.Duration, observe func(elapsed time.Duration) Observation) {
	ctx, cancel := context.WithTimeout(t.Context(), lasts)
	defer cancel()

	began := time.Now()
	recorder := NewRecorder(Config{Lease: lease, ConfigMaps: api.CoreV1().ConfigMaps(namespace), Observe: func(time.Time) (Observation, bool) {
		seen := observe(time.Since(began))
		seen.Now = time.Now()
		seen.ReadySince = func(string, []string) time.Time { return time.Time{} }
		return seen, true
	}})
	if err := recorder.Run(ctx); err != nil {
		t.Fatal(err)
	}
}

func stored(t *testing.T, api *fakeapi.Server) []status.PastOutage {
	t.Helper()
	outages, err := Decode(fakeapi.Get[v1.ConfigMap](api, namespace, ConfigMapName(lease)))
	if err != nil {
		t.Fatal(err)
	}
	return outages
}

func countWrites(api *fakeapi.Server) int {
	return api.Served("create", "configmaps") + api.Served("update", "configmaps")
}

func aMove(namespace, pod string, failed time.Time) status.PastMove {
	return status.PastMove{
		Failure: status.DeadNode, Way: status.Fence, From: "n1", To: "n2", Pods: []string{namespace + "/" + pod}, Claims: []string{namespace + "/data-" + pod},
		Failed: failed, Began: failed.Add(50 * time.Second), Ended: failed.Add(55 * time.Second), Recovered: failed.Add(time.Minute),
	}
}

func TestThousandPodsThatMoveAtOnceTakeFewWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, failed := fakeapi.New(), time.Now().Add(-50*time.Second)

		// The pods are back one after another, within a minute.
		lead(t, api, 10*time.Minute, func(elapsed time.Duration) (seen Observation) {
			for i := range 1000 {
				pod := fmt.Sprint("db-", i)
				m := aMove("shop", pod, failed)
				if back := time.Duration(i) * 60 * time.Millisecond; elapsed > back {
					seen.Moves = append(seen.Moves, m)
					continue
				}
				seen.Down = append(seen.Down, status.Outage{
					Namespace: "shop", Name: pod, Claims: []string{"data-" + pod}, Node: m.From, Failure: m.Failure, Since: failed, Step: status.Fencing,
				})
			}
			return seen
		})

		got := stored(t, api)
		size := len(fakeapi.Get[v1.ConfigMap](api, namespace, ConfigMapName(lease)).Data[dataKey])
		t.Logf("%d writes, %d bytes", countWrites(api), size)
		if len(got) != MaxOutages || countWrites(api) > 13 {
			t.Errorf("%d outages are stored, by %d writes", len(got), countWrites(api))
		}
		for _, e := range got {
			if e.Way != status.Fence || e.Ended.IsZero() {
				t.Fatalf("an outage is unfinished: %+v", e)
			}
		}
	})
}

func TestNoNamespaceCrowdsOutAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, lastWeek := fakeapi.New(), time.Now().Add(-7*24*time.Hour)
		lead(t, api, time.Minute, func(time.Duration) Observation {
			return Observation{Moves: []status.PastMove{aMove("bank", "db-0", lastWeek), aMove("bank", "db-0", lastWeek.Add(time.Hour))}}
		})

		var noisy Observation
		for i := range 500 {
			noisy.Moves = append(noisy.Moves, aMove("noisy", fmt.Sprint("db-", i), time.Now().Add(-time.Hour+time.Duration(i)*time.Second)))
		}
		lead(t, api, time.Minute, func(time.Duration) Observation { return noisy })

		got := stored(t, api)
		if len(got) != MaxOutages || got[0].Namespace != "bank" || got[1].Namespace != "bank" || got[MaxOutages-1].Pod != "db-499" {
			t.Errorf("%d outages are stored, from %+v to %+v", len(got), got[0], got[len(got)-1])
		}
	})
}

func TestNextLeaderRepeatsNoMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api := fakeapi.New()
		seen := Observation{Moves: []status.PastMove{aMove("shop", "db-0", time.Now().Add(-time.Hour))}}

		lead(t, api, time.Minute, func(time.Duration) Observation { return seen })
		lead(t, api, time.Minute, func(time.Duration) Observation { return seen })

		if got := stored(t, api); len(got) != 1 || countWrites(api) != 1 {
			t.Errorf("%d writes have stored %+v", countWrites(api), got)
		}
	})
}

func TestHistoryThatCannotBeReadIsKept(t *testing.T) {
	for name, c := range map[string]struct {
		data   map[string]string
		writes int
	}{
		"a damaged one":  {map[string]string{dataKey: "[{"}, 0},
		"a later format": {map[string]string{"outages.v2.json": "{}"}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				api := fakeapi.New(&v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: ConfigMapName(lease)}, Data: c.data})

				lead(t, api, time.Minute, func(time.Duration) Observation {
					return Observation{Moves: []status.PastMove{aMove("shop", "db-0", time.Unix(1000, 0))}}
				})

				for key, value := range c.data {
					if got := fakeapi.Get[v1.ConfigMap](api, namespace, ConfigMapName(lease)).Data[key]; got != value || countWrites(api) != c.writes {
						t.Errorf("after %d writes, %s is %q", countWrites(api), key, got)
					}
				}
			})
		})
	}
}

func TestVolumesThatLeaveOneAfterAnotherAreOneOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, failed := fakeapi.New(), time.Now().Add(-2*time.Minute)
		slow, quick := aMove("shop", "db-0", failed), aMove("shop", "db-0", failed)
		quick.Claims, quick.Began = []string{"shop/wal"}, slow.Began.Add(2*time.Second)
		slow.Recovered, quick.Recovered = time.Time{}, time.Time{}
		down := []status.Outage{{Namespace: "shop", Name: "db-0", Claims: []string{"data-db-0", "wal"}, Node: "n1", Failure: status.DeadNode, Since: failed, Step: status.Fencing}}

		for _, moves := range [][]status.PastMove{nil, {quick}, {slow, quick}} {
			lead(t, api, time.Minute, func(time.Duration) Observation { return Observation{Down: down, Moves: moves} })
		}

		if got := stored(t, api); len(got) != 1 {
			t.Errorf("the history has %+v", got)
		}
	})
}

func TestOutageEndsNoSoonerThanItWasLastSeen(t *testing.T) {
	failed := time.Unix(0, 0)
	last := failed.Add(8 * time.Hour)
	open := []status.PastOutage{{Namespace: "shop", Pod: "db-0", Failed: failed}}

	got := merge(open, Observation{Now: last.Add(interval), previous: last, ReadySince: func(string, []string) time.Time { return failed.Add(time.Minute) }})

	if got[0].Ended.Before(last) {
		t.Errorf("the outage has ended at %v", got[0].Ended)
	}
}

func TestOutageThatTwoInstallationsRecordIsListedOnce(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	entry := func(way status.Way, failed, ended int64) status.PastOutage {
		return status.PastOutage{Namespace: "shop", Pod: "db-0", Claims: []string{"data", "wal"}, From: "n1", Way: way, Failed: at(failed), Ended: at(ended)}
	}

	got := Join([]status.PastOutage{entry("", 10, 70), entry(status.Fence, 11, 70), entry(status.Fence, 70, 130)})

	if len(got) != 2 || got[0].Way != status.Fence || !got[1].Failed.Equal(at(70)) {
		t.Errorf("the outages are %+v", got)
	}
}
