package statuscmd

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// lastNight is in format version 1, as a leader has stored it.
const lastNight = `[
{"namespace":"shop","pod":"pg-0","claims":["data-pg-0"],"failure":"DeadNode","from":"node-2","to":"node-1","way":"Fence",
 "failed":"2026-03-08T23:10:00Z","confirmed":"2026-03-08T23:10:50Z","began":"2026-03-08T23:10:50Z","fenced":"2026-03-08T23:10:52Z","ended":"2026-03-08T23:10:59Z"},
{"namespace":"wiki","pod":"web-5f-x","successor":"web-5f-y","claims":["files"],"failure":"LostPath","from":"node-3","to":"node-2","way":"Eviction",
 "failed":"2026-03-09T02:00:00Z","began":"2026-03-09T02:00:15Z","ended":"2026-03-09T02:00:23Z"},
{"namespace":"shop","pod":"redis-0","claims":["data-redis-0"],"failure":"DeadNode","from":"node-3","reason":"BreakerOpen","message":"too many nodes failed at once",
 "failed":"2026-03-09T04:00:00Z","ended":"2026-03-09T04:12:00Z"},
{"namespace":"shop","pod":"pg-0","claims":["data-pg-0"],"failure":"LostPath","from":"node-1","failed":"2026-03-09T08:28:00Z"}]`

// withHistory installs an ha-sidecar that has no leader, and has stored these outages.
func withHistory(t *testing.T, outages string) *fixture {
	f := newFixture(t)
	f.install(clusterReport()).lease.Spec.HolderIdentity = nil
	f.pods = nil
	f.serveHistory(outages)
	return f
}

func (f *fixture) serveHistory(outages string) {
	f.faults["/configmaps/ha-sidecar-cluster-history"] = func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, v1.ConfigMap{Data: map[string]string{"outages.v1.json": outages}})
	}
}

func TestHistoryNeedsNoLeader(t *testing.T) {
	withHistory(t, lastNight)

	got := run(t, "history -A")

	got.want(t, 0, "Mar 08 23:10 shop/pg-0 dead node node-2 node-1 59s fence", "wiki/web-5f-x lost path node-3 node-2 23s", "shop/redis-0 dead node node-3 - 12m", "2m so far")
	wantOneScreen(t, got.stdout)
	wantGolden(t, "history", "history -A", got)
	run(t, "history -A -o wide").want(t, 0, "+50s +52s +59s data-pg-0", "BreakerOpen: too many nodes failed at once")
}

func TestHistorySelectsOutages(t *testing.T) {
	withHistory(t, lastNight)
	for line, want := range map[string][]int{
		"":                                {0, 2, 3},
		"-n wiki":                         {1},
		"-A":                              {0, 1, 2, 3},
		"pg-0":                            {0, 3},
		"Pod/PG-0":                        {0, 3},
		"po pg-0":                         {0, 3},
		"-A web-5f-y":                     {1},
		"node/node-2":                     {0, 1},
		"node/node-2 -n shop":             {0},
		"-A node-3":                       {1, 2},
		"pod/node-3":                      {},
		"-A --since=5h":                   {2, 3},
		"-A --since=1M":                   {3},
		"-A --since=1d":                   {0, 1, 2, 3},
		"-A --since=2026-03-09":           {1, 2, 3},
		"-A --since=2026-03-09T04:05:00Z": {2, 3},
	} {
		var all []status.PastOutage
		var got status.History
		out := run(t, "history -o json "+line)
		if json.Unmarshal([]byte(lastNight), &all) != nil || json.Unmarshal([]byte(out.stdout), &got) != nil || len(got.Outages) != len(want) {
			t.Errorf("history %s: want the outages %v, got %+v", line, want, out)
			continue
		}

		for i, index := range want {
			if !got.Outages[i].Failed.Equal(all[index].Failed) {
				t.Errorf("history %s: outage %d is that of %s", line, i, got.Outages[i].Failed.Format(time.Stamp))
			}
		}
	}
}

func TestHistorySaysWhyItListsNothing(t *testing.T) {
	f := withHistory(t, lastNight)
	f.faults["/typo"] = http.NotFound

	run(t, "history web-5f-x").want(t, 0, "No such outage is recorded in namespace shop", "(add -A): 1 outage")
	run(t, "history -n typo").want(t, exitNoAnswer, "namespace typo does not exist")
	run(t, "history --since=yesterday").want(t, exitUsage, "such as 12h")
	run(t, "history --since=-1h").want(t, exitUsage, "such as 12h")
	run(t, "history sts/pg").want(t, exitUsage, "name one pod or node")
	run(t, "history shop/pg-0").want(t, exitUsage, "-n gives the namespace")

	f.faults["/configmaps/ha-sidecar-cluster-history"] = forbid
	run(t, "history").want(t, exitNoAnswer, "-status")
	f.faults["/configmaps/ha-sidecar-cluster-history"] = http.NotFound
	run(t, "history").want(t, 0, "records them in the mode enforce")

	withHistory(t, "[{")
	run(t, "history").want(t, exitNoAnswer, "is damaged")
}

func TestHistoryPrintsNoControlCharacter(t *testing.T) {
	withHistory(t, `[{"namespace":"shop","pod":"a\u001b[2Jb","failure":"\u0007","message":"\u001b]0;x","reason":"r","failed":"2026-03-09T08:28:00Z"}]`)

	for _, line := range []string{"history", "history -o wide", "history -o json", "history -o yaml"} {
		run(t, line).want(t, 0, "2Jb", "!\x1b", "!\a")
	}
}

func TestDrillIsProposedUntilAPodHasMoved(t *testing.T) {
	for outages, want := range map[string]string{"[]": "Next: kubectl ha-sidecar drill --run fast", lastNight: "No step is left"} {
		f := newFixture(t)
		f.install(threeMachines(func(r *status.Report) { r.Pods = nil })[0])
		f.serveHistory(outages)

		run(t, "status -A").want(t, 0, want)
	}
}

func TestNoDrillIsProposedWhileANodeIsDown(t *testing.T) {
	newFixture(t).install(threeMachines(hasMoved, func(r *status.Report) { r.Pods, r.Instance.PastMoves = nil, nil })[0])

	run(t, "status -A").want(t, 0, "node-2 is still down: start it", "!drill")
}
