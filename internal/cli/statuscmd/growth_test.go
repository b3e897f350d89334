package statuscmd

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/ha-sidecar/ha-sidecar/internal/moving/move"
	"github.com/ha-sidecar/ha-sidecar/internal/report/survey"
	"github.com/ha-sidecar/ha-sidecar/pkg/status"
	"github.com/ha-sidecar/ha-sidecar/test/kit/growth"
)

const podsOfNode = 10

// largeCluster returns the reports of two installations. The first nodes are dead.
func largeCluster(nodes, dead int) []status.Report {
	cluster, sidecar := clusterReport(), sidecarReport()
	for i := range podsOfNode * nodes {
		node := fmt.Sprint("worker-", i%nodes)
		name := fmt.Sprintf("team-%d/db%d-%d", i/30, i/3, i%3)
		deadNode := []status.Outcome{poweredOff, fenced, blocked(move.NoFence, ""), blocked(move.NowhereToGo, "no node fits "+name)}[i%4]

		pod := aPod(name, node, evicted, deadNode)
		cluster.Pods = append(cluster.Pods, pod)
		sidecar.Pods = append(sidecar.Pods, aPod(name, node, none, none, "data"))
		if i%nodes < dead {
			addOverdueOutage(&cluster.Instance, pod)
		}
	}

	for i := range dead {
		addDeadNode(&cluster.Instance, fmt.Sprint("worker-", i))
	}
	return []status.Report{cluster, sidecar}
}

// addOverdueOutage adds what a leader reports of a pod whose machine cannot be switched off.
func addOverdueOutage(in *status.Instance, pod status.Pod) {
	o := failingPowerOff
	o.Namespace, o.Name, o.Node = pod.Namespace, pod.Name, pod.Node
	o.Command = "kubectl ha-sidecar confirm-off " + pod.Node

	in.Outages = append(in.Outages, o)
	in.Moves = append(in.Moves, status.Move{Node: o.Node, Pods: []string{podName(o)}, Step: o.Step, Since: o.Since, Reason: o.Reason, Message: o.Message})
	in.Problems = append(in.Problems, status.Problem{Code: status.WaitOverdue, Message: survey.OverdueClause(o.Reason, o.Node) + ": " + o.LastError})
}

func addDeadNode(in *status.Instance, name string) {
	const why = "its pods are being moved"
	since := now.Add(-5 * time.Minute)

	in.Breaker.Failing = append(in.Breaker.Failing, name)
	in.Nodes = append(in.Nodes, status.Node{Name: name, NotReadySince: since, Hold: why, HeldSince: since})
	in.Waits = append(in.Waits, status.Wait{Node: name, Reason: string(move.HeldForMove), Message: why, Since: since})
}

// installEncoded is install for a leader that has its answer ready, so that encoding it does not count as the command's work.
func (f *fixture) installEncoded(report status.Report) {
	answer := httptest.NewRecorder()
	f.leaderWith(report)(answer, httptest.NewRequest(http.MethodGet, status.Path, nil))

	f.listen(f.install(report).leader, 8080, func(w http.ResponseWriter, _ *http.Request) {
		maps.Copy(w.Header(), answer.Header())
		w.Write(answer.Body.Bytes())
	})
}

// BenchmarkGrowth runs the whole command on a cluster with ten stateful pods on each node.
func BenchmarkGrowth(b *testing.B) {
	for _, view := range []struct {
		name, flags string
		percentDead int
		// want has a verb for the number of pods that are down or, without any, of all pods.
		want string
	}{
		{"no node is dead", "-A", 0, "Stateful pods in all namespaces: %d\n"},
		{"a tenth of the nodes are dead", "-A", 10, "Down now: %d pods\n"},
		{"half of the nodes are dead", "-A", 50, "Down now: %d pods\n"},
		{"half are dead, wide", "-A -o wide", 50, "Down now: %d pods\n"},
	} {
		growth.Compare(b, view.name, 100, func(nodes int) func() {
			dead := nodes * view.percentDead / 100
			f := newFixture(b)
			for _, report := range largeCluster(nodes, dead) {
				f.installEncoded(report)
			}

			// The fixture of the other size will replace the variable.
			args := append(strings.Fields("status "+view.flags), "--kubeconfig="+os.Getenv("KUBECONFIG"))
			want := fmt.Sprintf(view.want, podsOfNode*cmp.Or(dead, nodes))
			return func() {
				if got := runWith(b.Context(), args...); got.code != exitUnprotected || !strings.Contains(got.stdout, want) {
					b.Fatalf("exit code %d, want %q in %.1000s%s", got.code, want, got.stdout, got.stderr)
				}
			}
		})
	}
}
