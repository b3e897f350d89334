package virtualnode

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/ha-sidecar/ha-sidecar/test/kit/virtualnode/nodectl"
)

// podStates lists all pods of the node, those without a worker as leftovers.
func (a *Agent) podStates() []nodectl.Pod {
	out := []nodectl.Pod{}
	seen := map[types.UID]bool{}
	for _, st := range a.loops.Pods() {
		seen[st.Pod.UID] = true
		out = append(out, nodectl.Pod{
			UID: string(st.Pod.UID), Namespace: st.Pod.Namespace, Name: st.Pod.Name,
			Phase: st.Phase, Gone: st.Gone, Containers: a.containerStates(st.Pod.UID),
		})
	}
	for _, uid := range a.runtime.Pods() {
		if seen[uid] {
			continue
		}
		pod := nodectl.Pod{UID: string(uid), Phase: "leftover", Containers: a.containerStates(uid)}
		if known := a.podProvider.known(uid); known != nil {
			pod.Namespace, pod.Name = known.Namespace, known.Name
		}
		out = append(out, pod)
	}
	slices.SortFunc(out, func(x, y nodectl.Pod) int {
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.Name, y.Name), cmp.Compare(x.UID, y.UID))
	})
	return out
}

func (a *Agent) containerStates(uid types.UID) []nodectl.Container {
	out := []nodectl.Container{}
	for _, rec := range a.runtime.Records(uid) {
		st := containerStatus(rec)
		c := nodectl.Container{
			Name: st.Name, State: string(st.State), Restarts: st.RestartCount, ExitCode: st.ExitCode, Log: a.runtime.LogPath(rec.ID()),
		}
		if !rec.Exited {
			c.PID = rec.PID
		}
		out = append(out, c)
	}
	return out
}
