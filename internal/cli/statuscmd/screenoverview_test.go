package statuscmd

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	clocktesting "k8s.io/utils/clock/testing"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

// wantOneScreen checks that a terminal of 80x24 shows the text and its command. The command to paste is never wrapped.
func wantOneScreen(t *testing.T, text string) {
	t.Helper()
	if n := strings.Count(text, "\n"); n > 23 {
		t.Errorf("the screen has %d lines:\n%s", n, text)
	}
	for line := range strings.SplitSeq(text, "\n") {
		isCommand := strings.HasPrefix(line, "Next: ") || strings.Contains(line, "Command:")
		if utf8.RuneCountInString(line) > 80 && !isCommand || strings.HasSuffix(line, " ") {
			t.Errorf("%q is too long, or ends with a blank", line)
		}
	}
}

// threeMachines have a protected pod each.
func threeMachines(edits ...func(*status.Report)) []status.Report {
	r := clusterReport(aPod("shop/pg-0", "node-2", evicted, fenced), aPod("shop/redis-0", "node-1", evicted, fenced), aPod("wiki/db-0", "node-3", evicted, fenced))
	r.Instance.Fence, r.Instance.NodeFailure = "detach", "notready"
	r.Instance.Breaker = status.Breaker{State: status.BreakerClosed, Nodes: 3, Limit: 1}
	r.Instance.Classes = []status.Class{{Name: "fast", Driver: rbd, Fence: "detach", Listed: true, Declared: true, InUse: true, Test: status.Passed}}

	for _, edit := range edits {
		edit(&r)
	}
	return []status.Report{r}
}

func isFresh(r *status.Report) {
	r.Instance.Mode, r.Instance.Fence = "observe", "none"
	r.Instance.Problems = freshInstall()[0].Instance.Problems
	r.Instance.Classes[0].Declared, r.Instance.Classes[0].Test = false, status.Untested
	for i := range r.Pods {
		r.Pods[i].LostPath, r.Pods[i].DeadNode = observed(evicted), blocked(move.NoFence, "")
	}
}

func isMoving(r *status.Report) {
	r.Instance.Breaker.Failing = []string{"node-2"}
	r.Instance.Nodes = []status.Node{{Name: "node-2", NotReadySince: now.Add(-3 * time.Second)}}
	r.Instance.Outages = []status.Outage{{
		Namespace: "shop", Name: "pg-0", Node: "node-2", Failure: status.DeadNode, Since: now.Add(-53 * time.Second), Step: status.Fencing,
		Next: "the volume is detached, and the pod is deleted",
	}}
}

func hasMoved(r *status.Report) {
	const why = "one more failing node would open the circuit breaker: 1 of 3 are failing already (node-2), and that is the limit (--max-failing-nodes=20%)"
	r.Pods[0].Node = "node-1"
	for i := range r.Pods {
		r.Pods[i].LostPath, r.Pods[i].DeadNode = blocked(move.BreakerOpen, why), blocked(move.BreakerOpen, why)
	}

	r.Instance.Breaker.Failing = []string{"node-2"}
	r.Instance.Nodes = []status.Node{{Name: "node-2", NotReadySince: now.Add(-30 * time.Second), Hold: heldAfterFence}}
	r.Instance.PastMoves = []status.PastMove{pastMove(20*time.Second, time.Second, "shop/pg-0", status.DeadNode, status.Fence, "node-2", "node-1")}
}

func hasFiveWarnings(r *status.Report) {
	for _, p := range [][2]string{
		{status.HoldNotTolerated, "DaemonSet csi/block-node does not tolerate the taints of a hold, so a pod of it that is deleted from a held node does not come back, and that node cannot unmount its volumes"},
		{status.HoldNotTolerated, "DaemonSet csi/nfs-node does not tolerate the taints of a hold, so a pod of it that is deleted from a held node does not come back, and that node cannot unmount its volumes"},
		{status.UnknownAnnotation, "Pod shop/redis-0 has ha-sidecar.io/stall-timout, which ha-sidecar does not know"},
		{status.MisplacedAnnotation, "Service shop/pg has ha-sidecar.io/failover, which has no effect there"},
		{status.AttacherOnOneNode, "the csi-attacher of driver rbd.csi.ceph.com has all its ready pods on node node-1, so a move off that node waits for another one"},
		{status.TimeoutExceedsDrain, "a call to the driver may take longer than the pod has to stop, so a change of leader can wait for its Lease to expire"},
	} {
		r.Instance.Problems = append(r.Instance.Problems, status.Problem{Code: p[0], Warning: true, Message: p[1], Remedy: "see the manual"})
	}
}

// thousandPods has 1,000 pods in 40 namespaces, whose 50 nodes are down. Either the pods are down too, or they have moved.
func thousandPods(areDown bool) []status.Report {
	r := clusterReport()
	r.Instance.Breaker = status.Breaker{State: status.BreakerClosed, Nodes: 500, Limit: 100}
	for i := range 50 {
		node := fmt.Sprint("worker-", i)
		r.Instance.Breaker.Failing = append(r.Instance.Breaker.Failing, node)
		r.Instance.Nodes = append(r.Instance.Nodes, status.Node{Name: node, NotReadySince: now.Add(-time.Minute), Hold: heldAfterFence})
	}

	for i := range 1000 {
		namespace, name, from, to := fmt.Sprint("team-", i%40), fmt.Sprint("db-", i), fmt.Sprint("worker-", i%50), fmt.Sprint("worker-", 50+i%450)
		if areDown {
			r.Instance.Outages = append(r.Instance.Outages, status.Outage{
				Namespace: namespace, Name: name, Node: from, Failure: status.DeadNode, Since: now.Add(-2 * time.Minute), Step: status.Fencing,
				Blocked: true, Reason: "PowerOff", Message: "the machine of node " + from + " is not off yet", Remedy: "repair the power device of node " + from,
			})
			continue
		}

		r.Pods = append(r.Pods, aPod(namespace+"/"+name, to, evicted, blocked(move.Reason(fmt.Sprint("Reason", i%30)), "it has a cause of its own")))
		r.Instance.PastMoves = append(r.Instance.PastMoves, pastMove(20*time.Second, time.Second, namespace+"/"+name, status.DeadNode, status.PowerFence, from, to))
	}
	return []status.Report{r}
}

// frame draws what --watch shows on a terminal of that size.
func frame(reports []status.Report, columns, rows int, wide bool) string {
	s := join(reports, subject{})
	s.Next = NextStep(reports)

	sc := (&options{clock: clocktesting.NewFakePassiveClock(now)}).screenFor(nil, subject{})
	sc.watches, sc.wide, sc.width, sc.height = true, wide, min(columns, maxWidth), rows-2
	return sc.render(s)
}

func TestWatchEndsInTheOutcome(t *testing.T) {
	const want = "shop/pg-0 runs on node-1 again, after 59 s. node-2 is still down: start it. Until then, a second failure moves nothing."

	for _, wide := range []bool{false, true} {
		got := frame(threeMachines(hasMoved, hasFiveWarnings), 80, 24, wide)
		if !strings.HasSuffix(strings.Join(strings.Fields(got), " "), want) {
			t.Errorf("the frame does not end in the outcome:\n%s", got)
		}
	}
}

func TestWatchFitsItsTerminal(t *testing.T) {
	for name, reports := range map[string][]status.Report{
		"fresh": threeMachines(isFresh, hasFiveWarnings), "moving": threeMachines(isMoving, hasFiveWarnings), "moved": threeMachines(hasMoved, hasFiveWarnings),
		"a mass failure": massFailure(), "1,000 pods down": thousandPods(true), "1,000 pods moved": thousandPods(false),
	} {
		for _, size := range [][2]int{{80, 24}, {120, 40}, {60, 20}} {
			got := frame(reports, size[0], size[1], false)

			lines := 0
			for line := range strings.Lines(got) {
				lines += 1 + (utf8.RuneCountInString(line)-2)/size[0]
			}
			if lines > size[1]-2 {
				t.Errorf("%s takes %d lines of a terminal of %v:\n%s", name, lines, size, got)
			}
		}
	}
}
