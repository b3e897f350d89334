package survey

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/ha-sidecar/ha-sidecar/pkg/status"
)

func TestForecastHasTheWaitForALowerOrdinalOnTheSameNode(t *testing.T) {
	const moves, waits, stays = "Moves", "Delayed NoSuccessor", "Blocked NoSuccessor"
	for name, c := range map[string]struct {
		policy appsv1.PodManagementPolicyType
		nodes  []string
		first  func(*v1.Pod, *v1.PersistentVolume)
		want   []string
	}{
		"one node":        {appsv1.OrderedReadyPodManagement, []string{"n1", "n1", "n1"}, nil, []string{moves, waits, waits}},
		"the first stays": {appsv1.OrderedReadyPodManagement, []string{"n1", "n1", "n1"}, optOut, []string{"Blocked OptedOut", stays, stays}},
		"three nodes":     {appsv1.OrderedReadyPodManagement, []string{"n0", "n1", "n2"}, optOut, []string{"Blocked OptedOut", moves, moves}},
		"in parallel":     {appsv1.ParallelPodManagement, []string{"n1", "n1", "n1"}, nil, []string{moves, moves, moves}},
	} {
		run(t, name, func(t *testing.T, f *fixture) {
			f.api.Add(&appsv1.StatefulSet{
				ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "set", UID: "set"},
				Spec:       appsv1.StatefulSetSpec{Replicas: new(int32(3)), PodManagementPolicy: c.policy},
			})
			for i, name := range []string{"set-0", "set-1", "set-2"} {
				f.addPod(name, c.nodes[i], func(pod *v1.Pod, pv *v1.PersistentVolume) {
					pod.OwnerReferences[0].APIVersion = "apps/v1"
					pod.Status.Conditions = []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}
					if i == 0 && c.first != nil {
						c.first(pod, pv)
					}
				})
			}
			f.start()

			onDeadNode := func(p status.Pod) string {
				return strings.TrimSpace(string(p.DeadNode.Result) + " " + p.DeadNode.Reason)
			}
			want(t, f.report(Query{}).Pods[1:], onDeadNode, c.want...)
		})
	}
}
