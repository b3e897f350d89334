package statuscmd

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

var rewrite = flag.Bool("rewrite", false, "write the files in testdata")

func pastMove(ago, took time.Duration, pod string, failure status.Failure, way status.Way, from, to string) status.PastMove {
	return status.PastMove{
		Began: now.Add(-ago - took), Ended: now.Add(-ago), Failure: failure, Way: way, From: from, To: to,
		Failed: now.Add(-ago - took - 50*time.Second), Recovered: now.Add(-ago + 8*time.Second),
		Confirmed: now.Add(-ago - took), Fenced: now.Add(-ago - time.Second), Recreated: now.Add(-ago), Attached: now.Add(-ago + 3*time.Second),
		Pods: []string{pod}, Claims: []string{strings.Replace(pod, "/", "/data-", 1)},
	}
}

var statefulPods = []string{"kafka/broker-0", "kafka/broker-1", "kafka/broker-2", "monitoring/prometheus-0", "shop/db-0", "shop/db-1", "shop/redis-0"}

// reportWith gives each of statefulPods a node and the same outcomes.
func reportWith(lostPath, deadNode status.Outcome) status.Report {
	r := clusterReport()
	for i, name := range statefulPods {
		r.Pods = append(r.Pods, aPod(name, fmt.Sprint("worker-", i+1), lostPath, deadNode))
	}
	return r
}

func allProtected() []status.Report {
	r := reportWith(evicted, poweredOff)
	r.Instance.PastMoves = []status.PastMove{
		pastMove(5*time.Hour+18*time.Minute, 9400*time.Millisecond, "shop/db-0", status.DeadNode, status.PowerFence, "worker-9", "worker-5"),
		pastMove(13*24*time.Hour, 3200*time.Millisecond, "kafka/broker-1", status.LostPath, status.Eviction, "worker-8", "worker-2"),
	}
	return []status.Report{r}
}

func freshInstall() []status.Report {
	r := reportWith(observed(evicted), blocked(move.NoFence, ""))
	for i, pod := range r.Pods {
		r.Pods[i].DeadNode.Message = "if node " + pod.Node + " died now: " + pod.DeadNode.Message
		r.Pods[i].Stopped, r.Pods[i].PowerLoss = r.Pods[i].DeadNode, r.Pods[i].DeadNode
	}
	r.Instance.Mode, r.Instance.Fence = "observe", "none"
	r.Instance.Problems = []status.Problem{{
		Code: status.NotEnforcing, Message: "failover only observes, so no pod is moved",
		Remedy: "set --failover-mode=enforce (failover.mode in the chart); to begin with one workload, also set --failover-scope=opt-in (failover.scope)",
	}}
	return []status.Report{r}
}

const (
	heldAfterEviction = "volumes have failed there; the hold ends by itself, usually after --suspect-for (10 minutes by default)"
	heldAfterFence    = "fenced volumes may still be mounted there (pvc-93a1d5e8); reboot the node or, once it has no old mounts, annotate it ha-sidecar.io/unfence=REASON"
)

func massFailure() []status.Report {
	const why = "too many nodes failed at once, at 08:27:10 UTC. Of 12 nodes with a covered driver 5 fail now (worker-1, worker-2, worker-3, worker-5, worker-6), " +
		"and 2 may (--max-failing-nodes=20%). At 08:32:10 UTC one pod is moved as a trial, and the others follow if it runs"
	r := reportWith(blocked("BreakerOpen", why), blocked("BreakerOpen", why))
	in := &r.Instance
	in.Breaker.State, in.Breaker.Until = "open", now.Add(130*time.Second)
	for _, i := range []int{0, 1, 2, 4, 5} {
		in.Breaker.Failing = append(in.Breaker.Failing, r.Pods[i].Node)
		m := status.Move{Node: r.Pods[i].Node, Pods: statefulPods[i : i+1], Step: status.Waiting}
		in.Moves = append(in.Moves, move.Progress{Move: m, Why: move.Finding{Reason: move.BreakerOpen, Detail: why}}.Word(move.Subject{Node: m.Node}))
	}
	in.Nodes = []status.Node{
		{Name: "worker-8", HeldSince: now.Add(-4 * time.Minute), Hold: heldAfterEviction},
		{Name: "worker-9", HeldSince: now.Add(-5 * time.Minute), Hold: heldAfterFence},
		{Name: "worker-12", Unmonitored: "no node monitor has reported"},
	}
	in.PastMoves = []status.PastMove{pastMove(230*time.Second, 2900*time.Millisecond, "shop/redis-0", status.LostPath, status.Eviction, "worker-8", "worker-7")}
	return []status.Report{r}
}

var budget = blocked(move.DisruptionBudget, "disruption budget db allows no eviction of pod shop/db-0: it needs 2 healthy pods and has 2")

func blockedMoves() []status.Report {
	const optedOut = "pod shop/cache-0 is opted out by ha-sidecar.io/failover=disabled on StatefulSet cache"
	r := sidecarReport(
		aPod("kafka/broker-0", "worker-1", evicted, fenced), aPod("shop/cache-0", "worker-3", blocked(move.OptedOut, optedOut), blocked(move.OptedOut, optedOut)),
		aPod("shop/db-0", "worker-5", budget, fenced), aPod("shop/redis-0", "worker-7", evicted, fenced))
	r.Instance.Breaker.Failing = []string{"worker-5", "worker-7"}
	r.Instance.Nodes = []status.Node{{Name: "worker-5", HeldSince: now.Add(-48 * time.Second), Hold: heldAfterEviction}, {Name: "worker-7", HeldSince: now.Add(-20 * time.Second), Hold: heldAfterFence}}
	r.Instance.Moves = []status.Move{{
		Node: "worker-5", Pods: []string{"shop/db-0"}, Volumes: []string{"pvc-0b7e41c2"}, Step: status.Evicting, Since: now.Add(-48 * time.Second), Reason: string(move.DisruptionBudget),
		Why: move.DisruptionBudget.Row().Meaning + `. The answer was "Cannot evict pod as it would violate the pod's disruption budget."`, Remedy: move.DisruptionBudget.Row().Remedy,
		Message: move.Finding{Reason: move.DisruptionBudget}.Message(move.Subject{}) + `. The answer was "Cannot evict pod as it would violate the pod's disruption budget."`,
	}, {
		Node: "worker-7", Pods: []string{"shop/redis-0"}, Volumes: []string{"pvc-93a1d5e8"}, Step: status.Fencing, Since: now.Add(-20 * time.Second),
		Message: "FenceClusterNetwork: rpc error: code = DeadlineExceeded desc = context deadline exceeded",
	}}
	r.Instance.Problems = []status.Problem{{
		Code: status.UnknownAnnotation, Warning: true, Message: "Pod shop/redis-0 has ha-sidecar.io/stall-timout, which ha-sidecar does not know",
		Remedy: "correct the key; the nearest is ha-sidecar.io/stall-timeout",
	}}
	return []status.Report{r}
}

func podThatIsDown() []status.Report {
	r := clusterReport()
	r.Instance.Controllers, r.Instance.Breaker.Failing = []string{"health", "failover"}, []string{"worker-5"}
	r.Instance.Outages = []status.Outage{failingPowerOff}
	r.Instance.Waits = []status.Wait{{Node: "worker-5", Reason: "PowerOff", Message: "no device reads off", Since: now.Add(-4 * time.Minute), Deadline: now.Add(-3 * time.Minute)}}
	return []status.Report{r}
}

func podWithHistory() []status.Report {
	r := clusterReport(aPod("shop/db-0", "worker-5", budget, poweredOff))
	r.Pods[0].Stopped, r.Pods[0].PowerLoss = poweredOff, poweredOff
	r.Instance.PastMoves = allProtected()[0].Instance.PastMoves[:1]
	return []status.Report{r}
}

// nodeOfTwoInstallations has pods of the sidecar's driver, of another one, and of none.
func nodeOfTwoInstallations() []status.Report {
	const node = "worker-5"
	delayed := status.Outcome{Result: status.Delayed, Way: status.Eviction, Reason: "RateLimited", Message: move.Reason("RateLimited").Row().Meaning}
	sidecar := sidecarReport(
		aPod("kafka/broker-0", node, none, none, "data-broker-0"), aPod("logs/loki-0", node, none, none, "local-loki-0"),
		aPod("shop/db-0", node, evicted, fenced),
		aPod("shop/search-0", node, evicted, blocked(move.UnsafeVolume, "pod shop/search-0 can write to volumes that cannot be fenced: scratch (hostPath)")))
	cluster := clusterReport(
		aPod("kafka/broker-0", node, delayed, poweredOff), aPod("logs/loki-0", node, none, none, "local-loki-0"),
		aPod("shop/db-0", node, none, poweredOff, "data-db-0"), aPod("shop/search-0", node, none, poweredOff, "data-search-0"))
	sidecar.Instance.PastMoves = []status.PastMove{pastMove(50*time.Hour, 1800*time.Millisecond, "shop/db-1", status.DeadNode, status.Fence, node, "worker-6")}
	return []status.Report{sidecar, cluster}
}

func failoverThatGoesWell() []status.Report {
	reports := allProtected()
	in := &reports[0].Instance
	for _, name := range []string{"db-0", "redis-0"} {
		in.Outages = append(in.Outages, status.Outage{
			Namespace: "shop", Name: name, Node: "worker-5", Failure: status.DeadNode, Since: now.Add(-35 * time.Second), Step: status.Detecting,
			Reason: "Unconfirmed", Message: "node worker-5 does not respond", Next: "the failure is confirmed, and the move begins", NextBy: now.Add(20 * time.Second),
		})
	}
	in.Problems = []status.Problem{{Code: status.AttacherOnOneNode, Message: "the attacher has all its ready pods on node worker-1", Remedy: "run two replicas"}}
	return reports
}

// afterTheDrill has a closed circuit breaker whose limit the drill's node has used up.
func afterTheDrill() []status.Report {
	const why = "one more failing node would open the circuit breaker: 1 of 4 are failing already (worker-1), and that is the limit (--max-failing-nodes=20%)"
	r := clusterReport(aPod("shop/drill-0", "worker-2", blocked(move.BreakerOpen, why), blocked(move.BreakerOpen, "if node worker-2 died now: "+why)))
	r.Pods[0].Stopped, r.Pods[0].PowerLoss = blocked(move.BreakerOpen, "if the machine of node worker-2 were stopped now: "+why), r.Pods[0].DeadNode
	r.Instance.Breaker = status.Breaker{State: "closed", Nodes: 4, Limit: 1, Failing: []string{"worker-1"}}
	r.Instance.PastMoves = []status.PastMove{pastMove(time.Minute, 9*time.Second, "shop/drill-0", status.DeadNode, status.MachineOff, "worker-1", "worker-2")}
	return []status.Report{r}
}

// wantGolden compares a command's output with a file of testdata.
func wantGolden(t *testing.T, file, line string, r result) {
	t.Helper()
	got, path := "$ kubectl ha-sidecar "+line+"\n"+strings.ReplaceAll(r.stdout, "\x1b", `\e`)+r.stderr, "testdata/"+file+".txt"
	var err error
	if *rewrite {
		err = os.WriteFile(path, []byte(got), 0o644)
	}
	want, errRead := os.ReadFile(path)
	if diff := cmp.Diff(string(want), got); diff != "" || errors.Join(err, errRead) != nil {
		t.Errorf("%s differs; if that is intended, run with -rewrite: %v\n%s", path, errors.Join(err, errRead), diff)
	}
}

func TestGoldenOutput(t *testing.T) {
	for _, c := range []struct {
		file, line string
		reports    []status.Report
		code       int
	}{
		{"protected", "status -A", allProtected(), 0},
		{"observe", "status -A", freshInstall(), exitUnprotected},
		{"massfailure", "status -A", massFailure(), exitUnprotected},
		{"blocked", "status", blockedMoves(), exitUnprotected},
		{"down", "status pod/db-0", podThatIsDown(), exitUnprotected},
		{"attacher", "status", attacherThatHangs(), exitUnprotected},
		{"breaker", "status -A", podsBehindTheBreaker(), exitUnprotected},
		{"drill", "status pod/drill-0", afterTheDrill(), exitUnprotected},
		{"calm", "status", failoverThatGoesWell(), exitUnprotected},
		{"three-fresh", "status -A", threeMachines(isFresh), exitUnprotected},
		{"three-protected", "status -A", threeMachines(), 0},
		{"three-moving", "status -A", threeMachines(isMoving), exitUnprotected},
		{"three-moved", "status -A", threeMachines(hasMoved), exitUnprotected},
		{"three-warnings", "status -A", threeMachines(hasFiveWarnings), 0},
		{"large-down", "status -A", thousandPods(true), exitUnprotected},
		{"large-moved", "status -A", thousandPods(false), exitUnprotected},
		{"pod", "status pod/db-0", podWithHistory(), exitUnprotected},
		{"node", "status node/worker-5", nodeOfTwoInstallations(), exitUnprotected},
		{"wide", "status -A -o wide", massFailure(), exitUnprotected},
		{"json", "status -o json", blockedMoves(), exitUnprotected},
		{"yaml", "status pod/db-0 -o yaml", podWithHistory(), exitUnprotected},
		{"color", "status node/worker-5 --color=always", nodeOfTwoInstallations(), exitUnprotected},
	} {
		t.Run(c.file, func(t *testing.T) {
			f := newFixture(t)
			for _, report := range c.reports {
				f.install(report)
			}
			r := run(t, c.line)
			r.want(t, c.code)
			wantGolden(t, c.file, c.line, r)
			if strings.Contains(c.line, " -o ") {
				return
			}

			// The screen of one object has all that is known of it, and its table is not wrapped.
			text := styleSequence.ReplaceAllString(r.stdout, "")
			if !strings.Contains(c.line, "/") {
				wantOneScreen(t, text)
			}
			for line := range strings.SplitSeq(text, "\n") {
				if len(line) > maxWidth || strings.HasSuffix(line, " ") {
					t.Errorf("%q is too long, or ends with a blank", line)
				}
			}
		})
	}
}

func TestColorChangesNoColumn(t *testing.T) {
	for _, reports := range [][]status.Report{massFailure(), blockedMoves(), nodeOfTwoInstallations()} {
		f := newFixture(t)
		for _, report := range reports {
			f.install(report)
		}
		for _, line := range []string{"status -A", "status -A -o wide"} {
			colored := run(t, line+" --color=Always").stdout
			if stripped := styleSequence.ReplaceAllString(colored, ""); stripped == colored || stripped != run(t, line).stdout {
				t.Errorf("%s: the colored output differs in more than color, or has none:\n%s", line, stripped)
			}
		}
	}
}

func TestScreenSaysOnlyWhatIsKnown(t *testing.T) {
	for name, c := range map[string]struct {
		line  string
		edit  func(*status.Report)
		code  int
		texts []string
	}{
		"one pod says nothing about other nodes": {"status pod/db-0", func(*status.Report) {}, 0, []string{"!Held nodes", "!Unmonitored"}},
		"a node in one namespace":                {"status node/worker-1 -n kafka", func(*status.Report) {}, 0, []string{"on node worker-1 in namespace kafka: 0", "other namespaces (add -A): 1 pod;"}},
		"an old survey":                          {"status", func(r *status.Report) { r.Instance.SurveyedAt = now.Add(-12 * time.Minute) }, 0, []string{"counted 12m ago"}},
		"no survey yet": {"status pod/db-0", func(r *status.Report) { r.Pods, r.Instance.SurveyedAt = nil, time.Time{} }, exitUnprotected,
			[]string{"not counted yet", "It is not known which pods are protected", "!on no node"}},
		"a pod that was moved and is pending": {"status pod/db-0", func(r *status.Report) { *r = podWithHistory()[0]; r.Pods = nil }, exitUnprotected,
			[]string{"Pod shop/db-0 is on no node now", "Last move"}},
		"a pod that nothing is known of": {"status pod/db-9", func(r *status.Report) { r.Pods = nil }, exitNoAnswer, []string{"error: pod shop/db-9 does not exist, has no claim"}},
		"no circuit breaker":             {"status", func(r *status.Report) { r.Instance.Breaker.Limit = -1 }, 0, []string{"the circuit breaker is off"}},
		"a way of a newer leader":        {"status pod/db-0", func(r *status.Report) { r.Pods[0].DeadNode.Way = "Watchdog" }, 0, []string{"would move (Watchdog)"}},
		"a result of a newer leader":     {"status", func(r *status.Report) { r.Pods[0].DeadNode.Result = "Maybe" }, exitUnprotected, []string{"hung: 0 of 1"}},
		"moves of other namespaces": {"status -n kafka -o wide", func(r *status.Report) {
			*r = blockedMoves()[0]
			r.Instance.PastMoves = podWithHistory()[0].Instance.PastMoves
		}, 0,
			[]string{"!Moves in progress", "!Recent moves"}},
	} {
		t.Run(name, func(t *testing.T) {
			report := clusterReport(protectedPod)
			c.edit(&report)
			newFixture(t).install(report)
			run(t, c.line).want(t, c.code, c.texts...)
		})
	}
}

func TestLongListsAreShortenedUnlessWide(t *testing.T) {
	r := clusterReport(aPod("shop/chosen-0", "worker-1", blocked(move.OptedOut, ""), blocked(move.OptedOut, "")))
	for i := range 7 {
		name := fmt.Sprint("item-", i)
		r.Pods = append(r.Pods, aPod("shop/"+name, "worker-1", evicted, blocked(move.Reason("Reason-"+name), "")))
		r.Instance.Nodes = append(r.Instance.Nodes, status.Node{Name: name, Hold: "held", Unmonitored: "no monitor"})
		r.Instance.Moves = append(r.Instance.Moves, status.Move{Volumes: []string{name}, Step: status.Fencing, Message: name})
		r.Instance.PastMoves = append(r.Instance.PastMoves, status.PastMove{From: name, Claims: []string{"shop/" + name}})
		r.Instance.Problems = append(r.Instance.Problems, status.Problem{Code: name})
	}
	newFixture(t).install(r)
	short := run(t, "status")
	short.want(t, exitUnprotected, "Reason-item-6", "!OptedOut", "Add -o wide for 11 more")
	wantOneScreen(t, short.stdout)
	run(t, "status -o wide").want(t, exitUnprotected, "volume item-6 (all nodes)", "claim shop/item-6", "OptedOut (lost path, hang): 1 pod", "!more")
}

func TestPodsWithOneReasonAndDifferentRemediesAreListedApart(t *testing.T) {
	blocked := func(name string, reason move.Reason, remedy string) status.Pod {
		return status.Pod{Name: name, DeadNode: status.Outcome{Result: status.Blocked, Reason: string(reason), Remedy: remedy}}
	}
	for _, reason := range []move.Reason{move.DependencyOnOneNode, move.NowhereToGo, move.InconsistentObjects} {
		groups := groupBlocked([]status.Pod{blocked("a", reason, "do this"), blocked("b", reason, "do that"), blocked("c", reason, "do this")})
		if len(groups) != 2 || groups[0].example.Remedy != "do this" || groups[1].example.Remedy != "do that" {
			t.Errorf("%s: the groups are %+v", reason, groups)
		}
	}
}
