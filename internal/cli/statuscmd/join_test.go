package statuscmd

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestJoinOfInstallationsIsRightInAnyOrder(t *testing.T) {
	noFence, notOptedIn := blocked(move.NoFence, ""), blocked("NotOptedIn", "")
	view := func(lostPath, deadNode status.Outcome, unwatched ...string) []status.Pod {
		return []status.Pod{aPod("shop/db-0", "worker-1", lostPath, deadNode, unwatched...)}
	}
	for name, c := range map[string]struct {
		// views are the pods of each installation.
		views [][]status.Pod
		want  string
	}{
		"one watches":                     {[][]status.Pod{view(evicted, fenced), view(none, none, "a")}, "Eviction Fence"},
		"power frees what no fence can":   {[][]status.Pod{view(evicted, noFence), view(none, poweredOff, "a")}, "Eviction PowerFence"},
		"power is refused, and no fence":  {[][]status.Pod{view(evicted, noFence), view(none, blocked(move.NoPowerFence, ""), "a")}, "Eviction NoPowerFence"},
		"each watches one claim":          {[][]status.Pod{view(evicted, fenced, "b"), view(budget, noFence, "a")}, "DisruptionBudget Fence"},
		"one of two watchers observes":    {[][]status.Pod{view(evicted, noFence, "b"), view(observed(evicted), observed(fenced), "a")}, "?Eviction ?Fence"},
		"opt-in of another driver":        {[][]status.Pod{view(evicted, noFence), view(notOptedIn, notOptedIn, "a")}, "Eviction NoFence"},
		"opt-in of two other drivers":     {[][]status.Pod{view(notOptedIn, notOptedIn, "a"), view(none, none, "a"), view(evicted, noFence)}, "Eviction NoFence"},
		"none watches":                    {[][]status.Pod{view(none, none, "a"), view(none, none, "a")}, "NotWatched NotWatched"},
		"none watches one of two claims":  {[][]status.Pod{view(evicted, poweredOff, "b"), view(none, none, "a", "b")}, "NotWatched PowerFence"},
		"the other has not seen the pod":  {[][]status.Pod{view(none, none, "a"), nil}, "Unknown Unknown"},
		"the other has no say in the pod": {[][]status.Pod{view(evicted, fenced), nil}, "Eviction Fence"},
		"the watcher has no outcome":      {[][]status.Pod{view(none, fenced)}, "Unknown Fence"},
	} {
		var reports []status.Report
		for _, pods := range c.views {
			reports = append(reports, clusterReport(pods...))
		}
		describe := func(o status.Outcome) string {
			return map[bool]string{true: "?"}[o.Observed] + cmp.Or(o.Reason, string(o.Way))
		}
		for range 2 {
			slices.Reverse(reports)
			pods := join(reports, subject{}).Pods
			if got := describe(pods[0].LostPath) + " " + describe(pods[0].DeadNode); got != c.want || len(pods) != 1 {
				t.Errorf("%s: %s in %d pods, want %s", name, got, len(pods), c.want)
			}
		}
	}
}

func TestExitCodeIsZeroOnlyIfAllIsKnownAndWell(t *testing.T) {
	optedOut := blocked(move.OptedOut, "")
	outcomes := func(lostPath, deadNode status.Outcome) func(*status.Report) {
		return func(r *status.Report) { r.Pods[0].LostPath, r.Pods[0].DeadNode = lostPath, deadNode }
	}
	moving := func(step status.Step, reason, message string) func(*status.Report) {
		return func(r *status.Report) {
			r.Instance.Moves = []status.Move{{Step: step, Reason: reason, Message: message}}
		}
	}
	for name, c := range map[string]struct {
		edit func(*status.Report)
		want int
	}{
		"protected":                        {func(*status.Report) {}, 0},
		"delayed":                          {outcomes(status.Outcome{Result: status.Delayed}, fenced), 0},
		"opted out":                        {outcomes(optedOut, optedOut), 0},
		"not opted in":                     {outcomes(blocked("NotOptedIn", ""), blocked("NotOptedIn", "")), 0},
		"kept by a pod that has opted out": {outcomes(evicted, optedOut), exitUnprotected},
		"no fence":                         {outcomes(evicted, blocked(move.NoFence, "")), exitUnprotected},
		"budget":                           {outcomes(budget, fenced), exitUnprotected},
		"observed":                         {outcomes(observed(evicted), observed(fenced)), exitUnprotected},
		"unprotected in another namespace": {func(r *status.Report) { r.Pods = append(r.Pods, aPod("other/db-0", "worker-1", budget, fenced)) }, 0},
		"not surveyed":                     {func(r *status.Report) { r.Pods, r.Instance.SurveyedAt = nil, time.Time{} }, exitUnprotected},
		"warning": {func(r *status.Report) {
			r.Instance.Problems = []status.Problem{{Code: status.HoldNotTolerated, Warning: true}}
		}, 0},
		"problem":                    {func(r *status.Report) { r.Instance.Problems = []status.Problem{{Code: status.MissingPermission}} }, exitUnprotected},
		"move under way":             {moving(status.Fencing, "", ""), 0},
		"move that waits":            {moving(status.Waiting, "Unconfirmed", "not confirmed"), 0},
		"move refused on purpose":    {moving(status.Refused, string(move.OptedOut), "opted out"), 0},
		"move that a webhook denies": {moving(status.Evicting, "EvictionWebhook", "denied"), exitUnprotected},
		"fence that fails":           {moving(status.Fencing, "", "deadline exceeded"), exitUnprotected},
	} {
		report, about := clusterReport(protectedPod), subject{namespace: "shop"}
		c.edit(&report)
		if got := exitCode(join([]status.Report{report}, about), about); got != c.want {
			t.Errorf("%s: exit code %d, want %d", name, got, c.want)
		}
	}
}

func TestSilentInstallationMakesItsPodsUnknown(t *testing.T) {
	f := newFixture(t)
	f.install(clusterReport(aPod("shop/db-0", "worker-1", none, none, "data-db-0")))
	f.listen(f.install(sidecarReport()).leader, 8080, answerWith(503, "the controllers are not created yet"))
	run(t, "status pod/db-0").want(t, exitNoAnswer, "were lost: unknown, also after a hang", "Unreachable What: rbd-csi-ceph-com: asking pod", "!NotWatched", "!would stay")
}

func TestProblemOfAnObjectIsShownOnce(t *testing.T) {
	f := newFixture(t)
	for _, r := range []status.Report{sidecarReport(), clusterReport()} {
		r.Instance.Problems = append(blockedMoves()[0].Instance.Problems, status.Problem{Code: status.NotEnforcing, Message: "observes"})
		f.install(r)
	}
	run(t, "status").want(t, exitUnprotected, "NotEnforcing (2 times)", "UnknownAnnotation: Pod shop")
	run(t, "status -o wide").want(t, exitUnprotected, rbd+": observes", "cluster: observes UnknownAnnotation (warning) What: Pod shop", "!stall-timeout UnknownAnnotation")
}
