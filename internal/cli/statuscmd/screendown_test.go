package statuscmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/report/survey"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func attacherThatHangs() []status.Report {
	r, o := clusterReport(), failingPowerOff
	o.Reason, o.Message = "DetachUnconfirmed", "the attacher of "+rbd+" has not detached the volume from node worker-5"
	o.LastError = "detaching volume pvc-93a1d5e8: " + strings.Repeat("rpc error: code = Internal desc = ", 20) + "the array refuses the login"
	o.Remedy, o.Command = "repair the attacher", "kubectl describe volumeattachment csi-93a1"
	r.Instance.Outages = []status.Outage{o}
	r.Instance.Waits = []status.Wait{{Node: o.Node, Reason: o.Reason, LastError: o.LastError, Since: o.Since, Deadline: o.Since}}
	r.Instance.Problems = []status.Problem{
		{Code: status.WaitOverdue, Message: survey.OverdueClause(o.Reason, o.Node) + ": " + o.LastError},
		{Code: status.KeepOffNotInForce, Warning: true},
		{Code: status.UnknownAnnotation, Warning: true},
		{Code: status.AttacherDown, Message: "the attacher has no ready pod", Remedy: "check its pods in namespace ceph-csi"},
	}
	return []status.Report{r}
}

// podsBehindTheBreaker wait for its first trial. Only one more pod, which is younger, pages.
func podsBehindTheBreaker() []status.Report {
	r := clusterReport()
	for i := range 3 {
		node := fmt.Sprint("worker-", i+1)
		r.Instance.Outages = append(r.Instance.Outages, status.Outage{
			Namespace: "kafka", Name: fmt.Sprint("broker-", i), Node: node, Failure: status.DeadNode, Since: now.Add(-6 * time.Minute),
			Step: status.Waiting, Blocked: true, Reason: "BreakerOpen", Message: "too many nodes failed at once (worker-1, worker-2, worker-3)",
			Next: "one move begins as a trial", NextBy: now.Add(time.Minute),
			Remedy: "check that the machine of node " + node + " is off, and only then confirm it", Command: "kubectl ha-sidecar confirm-off " + node,
		})
	}
	paging := failingPowerOff
	paging.Pages = true
	r.Instance.Outages = append(r.Instance.Outages, paging)
	return []status.Report{r}
}

func TestOnePodThatIsDownTakesTwelveLines(t *testing.T) {
	r := attacherThatHangs()[0]
	o := &r.Instance.Outages[0]
	o.Message, o.Next, o.Remedy = strings.Repeat("ü", 900), "a trial", strings.Repeat("check this first; ", 9)+"then go on"
	o.NextBy = now.Add(time.Minute)
	r.Instance.Problems[3].Message = strings.Repeat("no ready pod ", 50)
	r.Instance.Outages = append(r.Instance.Outages, status.Outage{Namespace: "kafka", Name: "broker-0"})
	newFixture(t).install(r)
	got := run(t, "status")
	got.want(t, exitUnprotected, o.Remedy, o.Command, "Next: a trial", "AttacherDown", "KeepOffNotInForce", "other namespaces", "!No action")
	if strings.Count(got.stdout, "\n") > 12 || strings.Count(got.stdout, "refuses the login") != 1 {
		t.Errorf("want at most 12 lines, and the error once:\n%s", got.stdout)
	}
	run(t, "status -o wide").want(t, exitUnprotected, o.Message, o.LastError, "Nodes that wait", "overdue", "UnknownAnnotation", "![...]")
}

func TestRemedyIsShownBeforeThePodIsBlocked(t *testing.T) {
	r := failoverThatGoesWell()[0]
	r.Instance.Outages[1].Remedy, r.Instance.Outages[1].Command = "delete the pod", "kubectl delete pod redis-0"
	newFixture(t).install(r)
	run(t, "status").want(t, exitUnprotected, "Remedy: delete the pod Command: kubectl delete pod redis-0")
}

func TestWideScreenHasTheCommandOfEachPod(t *testing.T) {
	newFixture(t).install(podsBehindTheBreaker()[0])
	run(t, "status -A -o wide").want(t, exitUnprotected, "confirm-off worker-1", "confirm-off worker-2", "confirm-off worker-3")
}

func TestFooterNamesOnlyAnOverdueWaitThatIsNotShown(t *testing.T) {
	for node, want := range map[string]string{"worker-5": "!WaitOverdue", "worker-50": "WaitOverdue"} {
		r := attacherThatHangs()[0]
		r.Instance.Problems[0].Message = survey.OverdueClause("DetachUnconfirmed", node)
		newFixture(t).install(r)
		run(t, "status").want(t, exitUnprotected, want)
	}
}

func TestEqualAdviceIsMergedWhateverTheNamespacesAreCalled(t *testing.T) {
	r := clusterReport()
	for _, namespace := range []string{"a", "node", "shop"} {
		o := failingPowerOff
		o.Namespace, o.Remedy, o.Command = namespace, "cordon the node, and delete a pod", "kubectl delete pod -n "+namespace+" "+o.Name
		r.Instance.Outages = append(r.Instance.Outages, o)
	}
	newFixture(t).install(r)
	run(t, "status -A").want(t, exitUnprotected, "a/db-0, node/db-0, shop/db-0 for", "for each pod, as for a/db-0: cordon")
}

func TestScreenJustAfterARecovery(t *testing.T) {
	r := reportWith(evicted, poweredOff)
	w := status.Wait{Node: "worker-9", Message: "fenced volumes may still be mounted there", Remedy: "reboot the node"}
	r.Instance.Waits, r.Instance.Nodes = []status.Wait{w}, []status.Node{{Name: w.Node, Hold: w.Message + "; " + w.Remedy}}
	r.Instance.PastMoves = []status.PastMove{
		{Ended: now.Add(-time.Second), From: "worker-9", Way: status.Eviction},
		{Ended: now.Add(-time.Hour), From: "worker-8", Way: status.Fence},
	}
	newFixture(t).install(r)
	got := run(t, "status -o wide")
	got.want(t, 0, "worker-9 pod deletion being measured", "worker-8 fence unknown", "Held nodes: worker-9", w.Remedy)
	if strings.Count(got.stdout, "fenced volumes") != 1 {
		t.Errorf("want the hold once:\n%s", got.stdout)
	}
}

func TestMoveThatIsOnTimeShowsOnlyItsStep(t *testing.T) {
	r := clusterReport()
	r.Instance.Outages = []status.Outage{{
		Namespace: "shop", Name: "db-0", Node: "worker-1", Failure: status.DeadNode, Since: now.Add(-time.Minute), Step: status.Starting,
		Reason: "CannotStart", Message: "the pod waits for a mount", LastError: "a passing error", Next: "the pod starts",
	}}
	newFixture(t).install(r)

	run(t, "status").want(t, exitUnprotected, "No action is needed", "(dead node, worker-1): Starting", "!CannotStart", "!Why", "!passing error", "!within")
	run(t, "status -o wide").want(t, exitUnprotected, "the pod waits for a mount", "a passing error")
}

func TestMassFailureIsOneEntryWhateverTheStepsOfItsPods(t *testing.T) {
	r := clusterReport()
	for i, step := range []status.Step{status.Starting, status.Evicting, status.Waiting} {
		r.Instance.Outages = append(r.Instance.Outages, status.Outage{
			Namespace: "shop", Name: fmt.Sprint("db-", i), Node: fmt.Sprint("worker-", i), Failure: status.LostPath, Step: step, Blocked: true,
			Reason: "BreakerHalfOpen", Message: "volumes of driver " + rbd + " fail on worker-0, worker-1", Remedy: "check the storage system",
		})
	}
	newFixture(t).install(r)

	got := run(t, "status")
	got.want(t, exitUnprotected, "shop/db-0, shop/db-1, shop/db-2", rbd, "!Starting")
	if strings.Count(got.stdout, "check the storage system") != 1 {
		t.Errorf("want one entry:\n%s", got.stdout)
	}
}
